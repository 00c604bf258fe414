"""Reuses one instance of a `Reusable` learner for all clients of a group.

Each client must get an instance that behaves like a new one. That holds if the constructor knows nothing of the client,
has the same result each time, and if that result can be restored. All three are checked.

The weights are restored too, although each task loads others, because `load_client` runs first and may read them.
"""

import importlib
import sys
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from typing import Any

from metisfl import logs
from metisfl.user_code.entrypoints import explain
from metisfl_learner.context.devices import automatic_device
from metisfl_learner.learner import Learner, LearnerContext
from metisfl_learner.state.seeds import seed_construction
from metisfl_learner.state.snapshots import GLOBAL_GENERATORS, GlobalGenerator, Snapshot, SnapshotError, digest

_OF_CLIENT = ("learner_id", "partition", "sources", "state_dir", "tables")
"""The fields of a context that differ between the clients of a group, except for the logger."""

_CLIENT_SEEDS = 0xB7E4_92D1
"""A constant that is mixed into the seeds of clients, so that they differ from the small seeds that users choose."""


class NotKeptError(Exception):
    """The instance cannot serve several clients. The message says why."""


class _ClientNeeded(BaseException):
    """A constructor has used a client's field. This is no Exception, so that a learner's code does not catch it."""


class _GroupContext(LearnerContext):
    """A context that lacks the fields `_OF_CLIENT` until it gets those of a client."""

    def __getattr__(self, name: str) -> Any:
        if name not in _OF_CLIENT:
            raise AttributeError(name)
        vars(self)["_needed"] = name  # Record the access, because a bare `except` would hide the exception.
        raise _ClientNeeded(name)

    @property
    def device(self) -> str:
        # A worker stays on one GPU.
        return self.parameters.get("device") or automatic_device(0)


class KeptLearner:
    """Holds one learner instance, and resets it for each client of a group.

    `new_context` makes the context of any of these clients. Raises NotKeptError if the instance cannot be reused.
    """

    def __init__(self, learner_class: type[Learner], new_context: Callable[[], LearnerContext]) -> None:
        # Otherwise, a learner that is not kept would draw the same numbers in all workers.
        with borrowed_generators({}):
            reference_values, reference_states = _reference_values_and_states(learner_class, new_context())
            self._learner, self._context, self._snapshot = _construct(learner_class, new_context(), seed=1)

            # The two constructors began with different states, so equal ones show that they seed the generator.
            self._seeded = {}
            for generator in GLOBAL_GENERATORS:
                state = generator.get_state()
                if state in reference_states:
                    self._seeded[generator] = state
        self._unseeded = [generator for generator in GLOBAL_GENERATORS if generator not in self._seeded]

        for path, value in reference_values.items():
            if self._snapshot.values.get(path) != value:
                raise NotKeptError(f"{path} differs between new instances; seed it, or set it in load_client()")

    def for_client(self, client: LearnerContext) -> tuple[Learner, LearnerContext]:
        """Reset the learner to how its constructor left it, and return it with its context, which is now the client's.

        The result of an earlier call must not be used any more. Raises NotKeptError.
        """
        try:
            self._snapshot.restore()
        except Exception as error:
            raise NotKeptError(f"it cannot be reset after a task: {error}") from error

        vars(self._context).update({name: getattr(client, name) for name in (*_OF_CLIENT, "logger")})
        for generator, state in self._seeded.items():
            generator.set_state(state)
        for generator in self._unseeded:
            generator.seed(client.partition.index ^ _CLIENT_SEEDS)
        return self._learner, self._context


def generator_states() -> dict[GlobalGenerator, object]:
    """Return the states of the global random generators."""
    # A learner may use PyTorch without the adapter, which registers its types.
    if "torch" in sys.modules:
        importlib.import_module("metisfl_learner.adapters.torch.snapshots")
    return {generator: generator.get_state() for generator in GLOBAL_GENERATORS}


@contextmanager
def borrowed_generators(states: Mapping[GlobalGenerator, object]) -> Iterator[None]:
    """Give the global random generators these states during the block, and restore their present states afterwards."""
    with ExitStack() as restore:
        for generator, state in generator_states().items():
            restore.callback(generator.set_state, state)
            generator.set_state(states.get(generator, state))
        yield


def _reference_values_and_states(
    learner_class: type[Learner], context: LearnerContext
) -> tuple[dict[str, str], list[object]]:
    """Construct a learner, and return the values that a second instance must share, and the random generators' states.

    Weights are left out, because the federation replaces them and they may therefore be random. Further copies of them
    are not replaced, so they are included.
    """
    learner, _, snapshot = _construct(learner_class, context, seed=0)
    states = [generator.get_state() for generator in GLOBAL_GENERATORS]

    weight_digests = Counter[str]()
    with suppress(Exception):  # The weights may not exist before load_client().
        tensors = (*learner.initial_weights().values(), *learner.frozen_weights().values())
        weight_digests.update(map(digest, tensors))

    other_digests = Counter(snapshot.values.values()) - weight_digests
    values = {path: value for path, value in snapshot.values.items() if value in other_digests}
    return values, states


def _construct(
    learner_class: type[Learner], client: LearnerContext, seed: int
) -> tuple[Learner, LearnerContext, Snapshot]:
    """Construct a learner with a context that has no client, and return it with that context and a snapshot of both."""
    group_logger = logs.logger("metisfl_learner", group=client.learner_id.rpartition("-")[0])
    context = _GroupContext(**vars(replace(client, logger=group_logger)))
    for name in _OF_CLIENT:
        del vars(context)[name]

    for generator in GLOBAL_GENERATORS:
        generator.seed(seed)
    seed_construction(context)
    try:
        learner = learner_class(context)
        if "_needed" in vars(context):
            raise _ClientNeeded(vars(context)["_needed"])
        return learner, context, Snapshot(self=learner, context=context)
    except _ClientNeeded as needed:
        raise NotKeptError(f"its constructor uses context.{needed}; move that code to load_client()") from None
    except SnapshotError as error:
        raise NotKeptError(str(error)) from None
    except BaseException as error:
        raise NotKeptError(f"keeping it raised {explain(error)}") from error
