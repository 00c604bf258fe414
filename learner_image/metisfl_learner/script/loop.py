"""The script's side of the exchange: it answers the learner's requests, and yields when it is asked to train."""

import atexit
import math
import os
import signal
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Collection, Generator, Iterable, Iterator, Mapping, Sequence, Sized
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass, field
from itertools import count
from numbers import Integral
from pathlib import Path
from typing import Any, Literal, Self, get_args

import numpy as np

from metisfl.user_code.entrypoints import LIST_MODULE
from metisfl.variables import LearnerVariable
from metisfl.wire.own_state import check_state
from metisfl.wire.tensor_files import widest_first
from metisfl_learner.checks.example_sets.counting import count_in_script
from metisfl_learner.checks.example_sets.description import ExampleSet, LearnerExamples
from metisfl_learner.exits import is_about_data
from metisfl_learner.learner import Evaluation
from metisfl_learner.script.exchange import (
    ASKED_PARAMETERS,
    CRASHED,
    DATA_ERROR,
    GIVEN_VALUES,
    OWN_STATE,
    PROTOCOL,
    REFUSAL,
    RETURNED_VALUES,
    Exchange,
    Message,
    StateFile,
    Tensors,
    ValuesFile,
    cancelled_name,
    parameters_name,
    polls,
    reply_name,
    request_name,
    warnings_name,
)
from metisfl_learner.script.keeping import Kept
from metisfl_learner.script.models import ScriptModel, complete, model_of, place_of
from metisfl_learner.script.names import ScriptNames
from metisfl_learner.script.progress import OWN_PROGRESS, Pass
from metisfl_learner.user_code import unlisted_files

type Evaluate = Callable[[], Mapping[str, Any] | Evaluation]
Version = Literal["final", "result"]

ORPHAN_SECONDS = 300.0
"""A script ends if its learner has shown no sign of life for this long, for example because its machine is down."""

_SHUTDOWN_SECONDS = 10
"""The time that such a script has to end after SIGTERM."""


@dataclass
class _Round:
    """What the epochs of a round share."""

    settings: Mapping[str, Any] = field(default_factory=dict)
    cancelled: Callable[[], bool] = bool
    read: set[str] = field(default_factory=set)
    metrics: dict[str, float] = field(default_factory=dict)
    steps: int = 0


class Epoch(int):
    """The value that `rounds` yields: an int that counts the epochs from 0, like the values of `range(epochs)`. The
    value is computed from the federation's round number, so it skips values if the learner misses a round, and repeats
    them if a round is repeated.

    If the script runs outside of a federation, the attributes `steps`, `learning_rate` and `seed` are None.

    If you put an Epoch into a checkpoint with `torch.save`, `torch.load` returns it as a tensor. To get a plain integer
    back, save `int(epoch)` instead.
    """

    number: int
    """The federation's round, from 1."""
    _round: _Round

    def __new__(cls, index: int, number: int = 0, shared: _Round | None = None) -> Self:
        epoch = super().__new__(cls, index)
        epoch.number = number
        epoch._round = shared or _Round()
        return epoch

    def __reduce__(self) -> Any:
        """Pickle the epoch as a plain number, so that a checkpoint with it loads without this package.

        Pickle stores a subclass of int as a call, and `torch.load` allows no call that returns an int. So `torch.save`
        gets a tensor, which also works as an index.
        """
        if sys._getframe(1).f_globals.get("__name__") == "torch.serialization":
            return sys.modules["torch"].tensor(int(self), device="cpu").__reduce_ex__(2)
        return int, (int(self),)

    @property
    def steps(self) -> int | None:
        """The number of optimiser steps that this round asks for; None for a whole epoch."""
        return self._setting("steps")  # type: ignore[no-any-return]

    @property
    def learning_rate(self) -> float | None:
        """`training.learningRate`, for a script that lets the federation choose it."""
        return self._setting("learningRate")  # type: ignore[no-any-return]

    @property
    def seed(self) -> int | None:
        """A random seed that is the same for all learners in a round, and different in each round."""
        return self._setting("seed")  # type: ignore[no-any-return]

    @property
    def cancelled(self) -> bool:
        """Whether this round's result will be discarded, so that the script may skip the rest of the loop's body with
        `continue`. In distributed training, the ranks see the cancellation at different times, so they must agree
        before any of them skips."""
        return self._round.cancelled()

    def report(self, metrics: Mapping[str, Any], *, steps: int = 0) -> None:
        """Send training metrics to the controller together with the model update. In distributed training, each metric
        is averaged over the ranks that report it. If you do not use a torch optimiser, the learner cannot count your
        optimiser steps, so pass the number of steps in this epoch as `steps`."""
        self._round.metrics.update(_numbers(metrics))
        self._round.steps += steps

    def _setting(self, name: str) -> Any:
        self._round.read.add(name)
        return self._round.settings.get(name)


class Loop:
    """Answers the learner's requests in every rank. Ranks wait for files and not in a collective, whose time-out may be
    shorter than a round."""

    def __init__(
        self,
        exchange: Exchange,
        evaluate: Evaluate | None,
        kept: Kept | None,
        names: ScriptNames,
        version: Version = "result",
        *,
        watches_checkpoints: bool = False,
    ) -> None:
        """Create the loop.

        With `watches_checkpoints`, it warns if the script saves its local model. Trainers leave that off, because they
        write checkpoints without being asked to.
        """
        self._names = names
        self._version = version
        self._watches_checkpoints = watches_checkpoints
        self._exchange = exchange
        self._evaluate = evaluate
        self._settings = exchange.read_settings()
        self._kept = kept if self._settings.states else None
        self._model: ScriptModel | None = None
        self._rank = 0
        self._epoch_steps: int | None = None
        """The number of optimiser steps that an epoch is expected to have."""

    def run(
        self,
        trained: Any,
        send: Any,
        examples: int | Sized,
        test_examples: int | Sized,
        batch_size: int | None,
        smallest_batch: int | None = None,
        not_trainable: Collection[str] = (),
        *,
        keep_bfloat16: bool = False,
    ) -> Generator[Epoch]:
        """Describe the model to the learner, and yield the epochs of all rounds, as `script.rounds` documents. If steps
        continue over the ends of epochs, `smallest_batch` is the size of an epoch's last step."""
        complete(trained, self._evaluate)
        with refusals(self._exchange):
            self._check_version()
            _refuse_import_by_worker()
            doubts: dict[str, str] = {}
            described = LearnerExamples(
                _describe_examples("examples", examples, doubts),
                _describe_examples("test_examples", test_examples, doubts),
            )
            counts = {"examples": described.train.count, "test_examples": described.test.count}
            if described.test.count and self._evaluate is None:
                raise ValueError("test_examples is given without evaluate, the function that returns their metrics")
            if self._evaluate is not None and not described.test.count:
                raise ValueError("evaluate is given without test_examples, the number of examples that it uses")

            size = None if batch_size is None else _checked_count("batch_size", batch_size, least=1)
            if size:
                self._epoch_steps = math.ceil(described.train.count / size)
            elif isinstance(examples, Sized) and hasattr(examples, "batch_sampler"):
                with suppress(TypeError):  # A DataLoader has no length if its sampler has none.
                    self._epoch_steps = len(examples)
            self._model = model = model_of(trained, send, not_trainable, self._settings, keep_bfloat16=keep_bfloat16)
            model.warnings.update(doubts)
            names = self._names.declared(model, examples, test_examples).to_json()
            sizes = {**counts, "batch_size": size, "smallest_batch": smallest_batch or size}
            self._join(model, described, {**sizes, "input_names": names})

        if self._watches_checkpoints:
            model.watch_checkpoints()
        ended = threading.Event()
        if self._rank == 0:
            threading.Thread(target=OWN_PROGRESS.keep_writing, args=(self._exchange, ended), daemon=True).start()
        try:
            yield from self._serve(model)
        except FileNotFoundError:
            self._exchange.exit_if_missing()
            raise
        finally:
            ended.set()

    def load_published_again(self) -> None:
        """Load the final model again after the loop, for a trainer that may have changed it since."""
        assert self._model is not None
        self._load(self._model, Tensors.GLOBAL)

    def warn_of_inexact_restart(self, difference: str) -> None:
        """Warn that a trainer continues with its kept state, but not exactly as if it had never stopped."""
        self.warn("ScriptRestarted", f"the script was started again with its kept state, but {difference}")

    def warn(self, reason: str, message: str) -> None:
        """Pass a warning on to the learner, once the loop has begun."""
        if self._model is not None:
            self._model.warnings[reason] = message
            self._send_warnings(self._model)

    def _check_version(self) -> None:
        if self._version not in get_args(Version):
            raise ValueError('version must be "final" or "result"')

    def _serve(self, model: ScriptModel) -> Iterator[Epoch]:
        """Answer the learner's requests until the last one, and yield the epochs of its training requests."""
        for number in count(1):
            request = self._receive(number, model)
            if request["kind"] == "end":
                return
            if request["kind"] == "train":
                yield from self._train(number, model, request)
            elif request["kind"] == "personal":
                self._send(Tensors.PERSONAL, model, model.personal)
                self._reply(number, {})
            elif request["kind"] == "save":
                self._reply(number, {"error": self._save_moments(Path(request["folder"]))})
            else:
                assert self._evaluate is not None
                OWN_PROGRESS.current = Pass(number)
                with model.evaluating(), self._kept.evaluating() if self._kept else nullcontext():
                    metrics = self._evaluate()
                with refusals(self._exchange):
                    reply = _evaluation(metrics) if self._rank == 0 else _optional_evaluation(metrics)
                    self._reply(number, {**reply, "state": self._send_state()})

    def _save_moments(self, folder: Path) -> str:
        """Write the large moments, and return the error if that fails. The script can continue without the file."""
        assert self._kept is not None
        try:
            self._kept.save_moments(folder)
        except (OSError, RuntimeError) as error:
            return str(error)
        return ""

    def _join(self, model: ScriptModel, examples: LearnerExamples, of_data: Message) -> None:
        """Claim this process's rank, begin to watch the learner, and send it the initial model and its description."""
        self._rank, ranks = place_of(model)
        try:
            (self._exchange.folder / f"rank-{self._rank}").touch(exist_ok=False)
        except FileExistsError:
            raise ValueError(
                f"rank {self._rank} has begun the rounds twice: a script has one federated loop, several processes "
                "need a process group, and the launcher must not restart them"
            ) from None
        atexit.register(_report_crash, self._exchange)
        threading.Thread(target=_end_with_learner, args=(self._exchange,), daemon=True).start()

        if self._rank == 0:
            examples.save(self._exchange.examples)
        self._send(Tensors.INITIAL, model, model.sent)
        self._send(Tensors.FROZEN, model, model.frozen)
        description = {
            "protocol": PROTOCOL,
            "ranks": ranks,
            **of_data,
            "sent": model.sent,
            "frozen": model.frozen,
            "not_trainable": model.not_trainable,
            "ties": model.ties,
            "has_earlier_layout": model.has_earlier_layout,
            "has_widened": model.has_widened,
            "personal": model.personal,
            "wants_result": self._version == "result",
            "keeps": self._kept is not None,
            "rewinds": self._kept is None or self._kept.rewinds,
        }
        if self._kept is not None:
            self._kept.begin(model, self._rank, ranks)
        self._reply(0, {**description, "state": self._send_state()})

    def _receive(self, number: int, model: ScriptModel) -> Message:
        """Wait for request `number`, load the state and the model that belong to it, and return it."""
        for _ in polls():
            if request_name(number) in self._exchange.names():
                break
        request = self._exchange.read(request_name(number))
        if request["kind"] == "abort":
            raise SystemExit(f"metisfl: {request['reason']}")
        if request["kind"] == "save":
            return request

        with refusals(self._exchange):
            if self._kept is not None:
                self._kept.restore(request["restore"], request.get("moments", ""), trains=request["kind"] == "train")
            if request["kind"] == "personal":
                return request
            self._exchange.read_state(StateFile.FOR_SCRIPT, request["state"], into=OWN_STATE)
            GIVEN_VALUES.clear()
            GIVEN_VALUES.update(self._exchange.read_values(ValuesFile.FOR_SCRIPT, request))
            if request["frozen"]:
                self._load(model, Tensors.GLOBAL_FROZEN)
            self._load(model, Tensors.GLOBAL)
        self._send_warnings(model)
        return request

    def _train(self, number: int, model: ScriptModel, request: Message) -> Iterator[Epoch]:
        """Yield the epochs of training request `number`. Then send the trained model, save the state, and reply."""
        shared = _Round(request["settings"], lambda: cancelled_name(number) in self._exchange.names())
        epochs = request["epochs"]
        RETURNED_VALUES.clear()
        model.begin_training()
        earlier_epochs = (request["round"] - 1) * epochs
        try:
            for index in range(epochs):
                expected_steps = shared.settings.get("steps") or self._epoch_steps
                current = OWN_PROGRESS.current = Pass(number, index, epochs, model.count_steps, expected_steps)
                yield Epoch(earlier_epochs + index, request["round"], shared)
                self._epoch_steps = current.steps
        except GeneratorExit:  # The script has left its loop, by a break or an exception.
            with suppress(OSError):
                self._reply(number, {"left": True})
            raise

        with refusals(self._exchange):
            steps, digest = model.end_training()
            self._send(Tensors.TRAINED, model, model.sent)
            state = self._send_state()
            has_values = self._rank == 0 and self._exchange.write_values(ValuesFile.FROM_SCRIPT, RETURNED_VALUES)
        held_bytes = 0 if self._kept is None else self._kept.save(request["save"], request.get("largest"))
        self._send_warnings(model)
        report = {"steps": shared.steps or steps, "metrics": shared.metrics, "read": sorted(shared.read)}
        self._reply(
            number, {**report, "digest": digest, "state": state, "values": has_values, "held_bytes": held_bytes}
        )

    def _load(self, model: ScriptModel, kind: Tensors) -> None:
        model.load(self._exchange.read_each(kind) if model.sharded else self._exchange.read_tensors(kind))

    def _send(self, kind: Tensors, model: ScriptModel, names: Sequence[str]) -> None:
        """Write these tensors for the learner. Only rank 0 writes, but all ranks must call this method."""
        specs = widest_first(model.specs([name for name in names if name not in model.ties]))
        arrays = model.arrays([spec.name for spec in specs])
        if self._rank == 0:
            self._exchange.write_each(kind, specs, arrays)
        elif model.sharded:
            deque(arrays, maxlen=0)  # Gathering a tensor takes all ranks.

    def _send_state(self) -> str:
        """Write `context().state` for the learner if this is rank 0, and return its digest. Raises ValueError."""
        try:
            check_state(OWN_STATE, "context().state")
        except ValueError as error:
            raise ValueError(f"the script has {error}") from None
        return self._exchange.write_state(StateFile.FROM_SCRIPT if self._rank == 0 else None, OWN_STATE)

    def _send_warnings(self, model: ScriptModel) -> None:
        if problem := unlisted_files.module_problem():
            model.warnings["FileNotListed"] = problem
        if model.warnings:
            self._exchange.write(warnings_name(self._rank), model.warnings)

    def _reply(self, number: int, reply: Message) -> None:
        OWN_PROGRESS.current = None
        self._exchange.write(parameters_name(self._rank), {"asked": sorted(ASKED_PARAMETERS)})
        self._exchange.write(reply_name(number, self._rank), reply)


@contextmanager
def refusals(exchange: Exchange) -> Iterator[None]:
    """Report a ValueError or TypeError of the block to the learner, as the reason why the script cannot be federated.

    The error is raised again. Use this only around this package's own checks, because the message may leave the site.
    """
    try:
        yield
    except (ValueError, TypeError) as error:
        exchange.write(REFUSAL, {"reason": str(error)})
        raise


def _refuse_import_by_worker() -> None:
    """Raise ValueError if multiprocessing is importing the script, as it does to start a DataLoader's workers."""
    # During that import, the script has this name. Afterwards, it also becomes `__main__`.
    script = sys.modules.get("__mp_main__")
    if script is not None and script.__name__ == "__mp_main__" and script is not sys.modules["__main__"]:
        raise ValueError(
            "a worker process, such as that of a DataLoader, has imported the script and begun to train again; put "
            'the script\'s work under `if __name__ == "__main__":`, which Python requires for workers'
        )


def _describe_examples(name: str, examples: Any, warnings: dict[str, str]) -> ExampleSet:
    """Describe the data that a script has passed, or only its number of examples, and add to its `warnings`."""
    if isinstance(examples, Sized | Iterable) and not isinstance(examples, str) and getattr(examples, "ndim", 1) > 0:
        return ExampleSet.of(examples, count_in_script(examples, warnings.setdefault))
    return ExampleSet(_checked_count(name, examples))


def _checked_count(name: str, value: Any, least: int = 0) -> int:
    if not isinstance(value, Integral) or int(value) < least:
        raise ValueError(f"{name} must be a whole number of at least {least}, such as len(dataset)")
    return int(value)


def _numbers(metrics: Any) -> dict[str, float]:
    try:
        return {str(name): float(value) for name, value in metrics.items()}
    except AttributeError, TypeError, ValueError, RuntimeError:
        # The original message may quote a value.
        raise TypeError('metrics must be a dictionary of numbers, such as {"loss": 0.3}') from None


def _evaluation(result: Mapping[str, Any] | Evaluation) -> Message:
    """Return the arguments of an `Evaluation` for what the script's `evaluate` has returned."""
    if not isinstance(result, Evaluation):
        return {"metrics": _numbers(result)}
    return {
        "examples": _checked_count("the examples of an Evaluation", result.examples, least=1),
        "metrics": _numbers(result.metrics),
        "metric_examples": {name: int(examples) for name, examples in result.metric_examples.items()},
        "metric_tokens": {
            name: _checked_count("the tokens of a metric", tokens, least=0)
            for name, tokens in result.metric_tokens.items()
        },
        "sums": {name: np.asarray(sums).tolist() for name, sums in result.sums.items()},
    }


def _optional_evaluation(result: Any) -> Message:
    """Convert like `_evaluation`, but accept any result, because only rank 0 has to return metrics."""
    try:
        return _evaluation(result)
    except TypeError, ValueError:
        return {}


def _report_crash(exchange: Exchange) -> None:
    """Tell the learner if an exception ends this process. The loop itself cannot tell an exception in its body from a
    break."""
    if hasattr(sys, "last_value"):
        with suppress(OSError):
            (exchange.folder / CRASHED).touch()


def report_data_error() -> None:
    """Tell the learner, if there is one, that an exception about the data ends this process."""
    if is_about_data(getattr(sys, "last_value", None)):
        with suppress(OSError, SystemExit):
            if (exchange := Exchange.of_script()) is not None:
                (exchange.folder / DATA_ERROR).touch()


def advise_on_missing_module() -> None:
    """End the traceback with advice, if a missing module ends a script that a learner has started."""
    error = getattr(sys, "last_value", None)
    if isinstance(error, ModuleNotFoundError) and LearnerVariable.EXCHANGE_DIR in os.environ:
        print(f"metisfl: {error.name} is missing; {LIST_MODULE}", file=sys.stderr)


def _end_with_learner(exchange: Exchange) -> None:
    """End this process when the learner shows no more sign of life. This is for processes that the learner cannot
    signal, such as those on other machines, whose clocks may differ."""
    last_modified = 0
    last_seen_alive = time.monotonic()
    while time.monotonic() - last_seen_alive < ORPHAN_SECONDS:
        try:
            with exchange.alive.open("rb") as file:
                modified = os.fstat(file.fileno()).st_mtime_ns
            if modified != last_modified:
                last_modified = modified
                last_seen_alive = time.monotonic()
        except FileNotFoundError:
            break
        except OSError:
            pass  # A network file system may recover.
        time.sleep(1)

    with suppress(OSError, ValueError):
        print("metisfl: the learner has ended, so its script ends", file=sys.stderr, flush=True)
    os.kill(os.getpid(), signal.SIGTERM)
    time.sleep(_SHUTDOWN_SECONDS)
    os._exit(1)
