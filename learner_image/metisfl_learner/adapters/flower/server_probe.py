"""Asks a ServerApp what it would do, by running it against a grid that stops it at its first message."""

import dis
import inspect
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, MutableMapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from pkgutil import resolve_name
from types import FrameType
from typing import Any
from uuid import uuid4

from flwr.app import ArrayRecord, ConfigRecord, Context, Message, RecordDict
from flwr.common import Parameters, ndarrays_to_parameters, parameters_to_ndarrays
from flwr.server import SimpleClientManager
from flwr.server.compat.grid_client_proxy import GridClientProxy
from flwr.server.server import init_defaults
from flwr.serverapp import ServerApp
from flwr.serverapp.strategy import Strategy
from flwr.supercore.task_identity import TaskIdentity

from metisfl.user_code.signatures import signature_of
from metisfl_learner.adapters.flower.recorded_server import RecordedServer
from metisfl_learner.adapters.flower.records import arrays_of
from metisfl_learner.adapters.flower.weights import by_name, is_close
from metisfl_learner.learner import Weights

FIRST_NODE = 2
"""The id of the node with partition 0."""

_MOST_POLLS = 6
"""A server that asks for the nodes more often before it sends a message is waiting for more of them."""

_Answer = Callable[[list[Message]], list[Message]]


class NotMovableError(ValueError):
    """The app does something that a Federation cannot do. The message says what to do instead."""


@dataclass(frozen=True)
class Request:
    """What a server sends to one node."""

    weights: Weights
    config: Mapping[str, Any]
    other_records: Sequence[str] = ()


def common_config(requests: Sequence[Request], model: Weights) -> Mapping[str, Any] | None:
    """Return the config of a round's requests, or None if there are none. Raises NotMovableError."""
    for request in requests:
        for name in request.other_records:
            raise NotMovableError(
                f"its strategy sends the record {name!r} besides the model and the config; put its content into the "
                f"config, with arrays as bytes, or write a rule that sends the values {name}/KEY "
                "(docs/training/aggregation.md)"
            )
        if request.weights is not model and not is_close(request.weights, model):
            raise NotMovableError(
                "its strategy sends another model than the global one; let its aggregation return that model, or "
                "write a rule with named models (docs/training/aggregation.md)"
            )
        if request.config != requests[0].config:
            raise NotMovableError(
                "its strategy sends each client another config; move the app with one config for all, and then give "
                "each site a learner group with its own parameters"
            )
    return requests[0].config if requests else None


@dataclass(frozen=True)
class ProbedServer:
    """A ServerApp at the beginning of its first round."""

    strategy: Any
    rounds: int
    weights: Weights
    """The initial model. It is empty if the server takes it from a client."""
    evaluate_fn: Callable[..., Any] | None
    requests: Callable[..., list[Request]]
    """Takes a round, whether to train or to evaluate, and optionally a model. It asks the strategy for its requests."""
    grid: _Grid
    timeout: float | None
    """The seconds for which a round waits for its clients."""
    train_config: MutableMapping[str, Any] = field(default_factory=dict)
    """The record that the newer API passes to the strategy in every round. Strategies may change it."""
    resume: Callable[[_Answer, Callable[..., Any] | None], None] | None = None
    """Runs the rounds of the newer API, with a function that answers the messages, and with another `evaluate_fn`."""
    server: Any = None
    """The Server of the older API."""
    starts_again: bool = False
    """Whether main() may start a strategy again after this one has ended."""
    catches_exceptions: bool = False
    """Whether main() may go on after the strategy's `start` has raised an exception."""
    has_stop_condition: bool = False
    """Whether the strategy's `start` has got a `should_stop`. `resume` leaves it out."""

    @property
    def record_keys(self) -> tuple[str, ...]:
        """The value of `RecordedServer.record_keys`."""
        names = ("arrayrecord_key", "configrecord_key", "weighted_by_key")
        return tuple(map(getattr, [self.strategy] * 3, names, RecordedServer.record_keys, strict=True))


def probe(app: ServerApp, run_config: Mapping[str, Any], nodes: int) -> ProbedServer:
    """Run the app up to its first message. Raises NotMovableError, and whatever the app raises."""
    # Flower creates messages only in a process that has these ids.
    TaskIdentity.task_id = TaskIdentity.run_id = TaskIdentity.node_id = 1
    context = Context(run_id=1, node_id=1, node_config={}, state=RecordDict(), run_config=dict(run_config))
    grid = _Grid(nodes)
    if app._main is None:
        return _probe_components(app, context, grid)
    with suppress(Stopped):
        app(grid, context)
    if grid.probed is None:
        raise NotMovableError(
            "its ServerApp does not train by calling start() of a strategy. Write a Federation by hand around its "
            "client (docs/start/migrating.md); for queries, use an analysis. Vertical learning is not supported"
        )
    return grid.probed


def probe_anew(app: str, run_config: Mapping[str, Any], nodes: int) -> ProbedServer:
    """Probe the app "module:attribute" after importing the modules of the working directory again."""
    for name, module in sys.modules.copy().items():
        if str(getattr(module, "__dict__", {}).get("__file__")).startswith(f"{Path.cwd()}/"):
            del sys.modules[name]
    return probe(resolve_name(app), run_config, nodes)


class Stopped(BaseException):
    """Ends the ServerApp. The app's own handlers of exceptions do not catch it."""


class _Grid:
    """A grid that stops the server at its first message, until the server is resumed."""

    def __init__(self, nodes: int) -> None:
        self.node_ids = list(range(FIRST_NODE, FIRST_NODE + nodes))
        self.probed: ProbedServer | None = None
        self._polls = 0
        self._answer: _Answer | None = None
        self._replies: list[Message] = []

    def get_node_ids(self) -> list[int]:
        self._polls += 1
        if self._polls > _MOST_POLLS:
            raise NotMovableError(f"its server waits for more than {len(self.node_ids)} nodes; set --sites")
        return self.node_ids

    def send_and_receive(self, messages: Iterable[Message], **_: Any) -> list[Message]:
        if self._answer is not None:
            self._polls = 0
            return self._answer(list(messages))
        for frame in _callers(inspect.currentframe()):
            if frame.f_code.co_name == "start" and isinstance(frame.f_locals.get("self"), Strategy):
                self.probed = self._probe_start(frame, list(messages))
                break
        raise Stopped

    def push_messages(self, messages: Iterable[Message]) -> list[str]:
        messages = list(messages)
        for message in messages:
            vars(message.metadata)["_message_id"] = uuid4().hex  # Flower's grids have no other way to set it.
        self._replies = self.send_and_receive(messages)
        return [message.metadata.message_id for message in messages]

    def pull_messages(self, message_ids: Iterable[str]) -> list[Message]:
        """Return the replies to the messages that were pushed last."""
        replies, self._replies = self._replies, []
        return replies

    def __getattr__(self, name: str) -> Any:
        if name == "run":  # Only workflows ask for it.
            raise Stopped
        raise AttributeError(name)

    def _probe_start(self, frame: FrameType, first_messages: list[Message]) -> ProbedServer:
        """Describe a server from the arguments of its strategy's `start`, which is running in `frame`."""
        arguments = dict(frame.f_locals)
        strategy = arguments["self"]
        if not {"initial_arrays", "num_rounds"} <= arguments.keys():
            raise NotMovableError(f"{type(strategy).__name__}.start() has other arguments than Flower's")
        arrays, train_config = arguments["initial_arrays"], arguments.get("train_config")

        def requests(round: int, trains: bool, model: Weights | None = None) -> list[Request]:
            self._polls = 0
            sent = arrays if model is None else arrays_of(model)
            if trains and round == 1:
                messages = first_messages
            elif trains:
                messages = strategy.configure_train(round, sent, train_config, self)
            else:
                config = arguments.get("evaluate_config")
                config = ConfigRecord() if config is None else config
                messages = strategy.configure_evaluate(round, sent, config, self)
            return [request_of(message.content) for message in messages]

        def request_of(content: RecordDict) -> Request:
            keys = getattr(strategy, "arrayrecord_key", "arrays"), getattr(strategy, "configrecord_key", "config")
            sent, config = content.get(keys[0], ArrayRecord()), dict(content.get(keys[1], {}))
            return Request(weights if sent is arrays else by_name(sent), config, sorted(content.keys() - keys))

        def resume(answer: _Answer, evaluate_fn: Callable[..., Any] | None) -> None:
            # `start` has been stopped, so it is called again. The strategy has already configured round 1.
            configure = strategy.configure_train
            strategy.configure_train = lambda server_round, *others, **named: (
                first_messages if server_round == 1 else configure(server_round, *others, **named)
            )
            self._answer = answer
            methods = (vars(base)["start"] for base in type(strategy).__mro__ if "start" in vars(base))
            start = next(method for method in methods if inspect.unwrap(method).__code__ is frame.f_code)
            given = arguments | {"evaluate_fn": evaluate_fn, "should_stop": None}
            start(**{name: given[name] for name in signature_of(start).parameters if name in given})

        weights = by_name(arrays)
        return ProbedServer(
            strategy=strategy,
            rounds=arguments["num_rounds"],
            weights=weights,
            evaluate_fn=arguments.get("evaluate_fn"),
            requests=requests,
            grid=self,
            timeout=arguments.get("timeout"),
            train_config={} if train_config is None else train_config,
            resume=resume,
            starts_again=any(map(_may_start_again, _callers(frame.f_back))),
            catches_exceptions=any(map(_may_catch, _callers(frame.f_back))),
            has_stop_condition=arguments.get("should_stop") is not None,
        )


def _probe_components(app: ServerApp, context: Context, grid: _Grid) -> ProbedServer:
    """Describe an app of the older API, which hands its strategy over instead of starting it."""
    names = ("server", "config", "strategy", "client_manager")
    with app._lifespan(context):
        if app._server_fn is None:
            components = [getattr(app, f"_{name}") for name in names]
        else:
            returned = app._server_fn(context)
            components = [getattr(returned, name) for name in names]
    server, config = init_defaults(*components)
    strategy, manager = server.strategy, server.client_manager()
    if type(manager) is not SimpleClientManager:
        raise NotMovableError(f"it selects clients with {type(manager).__name__}; write a selection policy for that")
    minimums = ("min_available_clients", "min_fit_clients")
    if (needed := max(getattr(strategy, name, 0) for name in minimums)) > len(grid.node_ids):
        raise NotMovableError(f"its server waits for {needed} nodes; set --sites")
    for node in grid.node_ids:
        manager.register(GridClientProxy(node, grid, context.run_id))
    initial = strategy.initialize_parameters(manager) or ndarrays_to_parameters([])
    weights = by_name(parameters_to_ndarrays(initial))

    def weights_of(sent: Parameters) -> Weights:
        return weights if sent is initial else by_name(parameters_to_ndarrays(sent))

    def requests(round: int, trains: bool, model: Weights | None = None) -> list[Request]:
        sent = initial if model is None else ndarrays_to_parameters(list(model.values()))
        configure = strategy.configure_fit if trains else strategy.configure_evaluate
        return [Request(weights_of(each.parameters), dict(each.config)) for _, each in configure(round, sent, manager)]

    evaluate_fn = getattr(strategy, "evaluate_fn", None)
    return ProbedServer(
        strategy, config.num_rounds, weights, evaluate_fn, requests, grid, config.round_timeout, server=server
    )


def _callers(frame: FrameType | None) -> Iterator[FrameType]:
    """Yield a frame and its callers, up to `probe`."""
    while frame is not None and frame.f_code is not probe.__code__:
        yield frame
        frame = frame.f_back


def _may_catch(frame: FrameType) -> bool:
    """Return whether a function is making the current call in a `try` block, and has a later `except` clause."""
    code: Any = dis.Bytecode(frame.f_code)
    is_handled = any(entry.start <= frame.f_lasti < entry.end for entry in code.exception_entries)
    return is_handled and any(each.opname == "CHECK_EXC_MATCH" and each.offset > frame.f_lasti for each in code)


def _may_start_again(frame: FrameType) -> bool:
    """Return whether a function has a later call of a method `start`, or is making the current call in a loop."""
    later = [each for each in dis.get_instructions(frame.f_code) if each.offset > frame.f_lasti]
    loop_starts = [each.argval for each in later if "JUMP_BACKWARD" in each.opname]
    return any(each.argval == "start" for each in later) or any(start < frame.f_lasti for start in loop_starts)
