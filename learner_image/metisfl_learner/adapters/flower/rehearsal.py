"""Finds out whether an app's own server code affects training, by running all its rounds against made-up results.

The metrics rise in one rehearsal and fall in another, so that each gets better and worse. The server must send the
configs that were recorded without any results, and the models that its counterpart makes of the same replies. The
counterpart is Flower's own class, or the rule that runs the app's strategy. Where the app's aggregation needs real
results, FedAvg takes its place, so that the remaining code is still tried.
"""

import copy
import io
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import redirect_stderr, redirect_stdout, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any
from unittest.mock import patch

import numpy as np
from flwr.app import ConfigRecord, Message, MessageType, MetricRecord, RecordDict
from flwr.common import Code, EvaluateRes, FitRes, GetParametersRes, Status, ndarrays_to_parameters
from flwr.common import parameters_to_ndarrays as arrays_in

from metisfl.extensions import Update
from metisfl_learner.adapters.flower.recorded_server import RecordedMessages
from metisfl_learner.adapters.flower.records import arrays_of
from metisfl_learner.adapters.flower.results import Result, aggregate
from metisfl_learner.adapters.flower.rule import StrategyRule
from metisfl_learner.adapters.flower.server_probe import FIRST_NODE, ProbedServer, Stopped
from metisfl_learner.adapters.flower.strategies import plain_mean, without_own_code
from metisfl_learner.adapters.flower.values import config_entry
from metisfl_learner.adapters.flower.weights import by_name, is_close
from metisfl_learner.learner import Weights

_MOST_ATTEMPTS = 30
"""A rehearsal begins again whenever the server asks for a metric that the replies lack."""
_MOST_MODELS = 8
"""The number of different replies, which limits the memory."""
_EVALUATION_SECONDS = 10.0
"""How long a rehearsal may spend in the app's `evaluate_fn`, which always gets the initial model."""
_OK = Status(Code.OK, "")
_STOPS_EARLY = "its server may stop early; use termination.plateau or termination.targetMetric"
_OTHER_MODEL = "its server changes the model between rounds; write that as a rule (aggregation.rule: Custom)"
_RESTARTS = (2, 3)
"""The rounds in which a rule that is tested for resuming starts its server again."""


@dataclass
class Findings:
    """How a server departs from its counterpart."""

    has_other_aggregation: bool = False
    aggregation_error: str = ""
    """What the strategy has raised when it aggregated the made-up results."""
    error: str = ""
    """What has ended a rehearsal."""
    changing_keys: set[str] = field(default_factory=set)
    """The keys for which the server has sent other values."""
    others: set[str] = field(default_factory=set)
    """The further differences, as texts for the user."""


class Rehearsals:
    """Compares a server with the recorded `configs`, and with a counterpart. `probe` starts the app anew."""

    def __init__(self, probe: Callable[[], ProbedServer], configs: RecordedMessages, participants: int) -> None:
        self._probe, self._configs, self._participants = probe, configs, participants
        self._metrics = {"loss", "accuracy"}
        self._pause_seconds = 0

    def against_flower(self) -> Findings:
        return self._compare(None)

    def against_rule(self, restarts: Sequence[int] = _RESTARTS) -> Findings:
        return self._compare(restarts)

    def _start_server(self, found: Findings) -> ProbedServer:
        time.sleep(self._pause_seconds)
        probed = self._probe()
        method = "aggregate_fit" if probed.server else "aggregate_train"
        own, mean = getattr(probed.strategy, method), getattr(plain_mean(probed.strategy), method)

        def aggregate_or_average(*arguments: Any, **named: Any) -> Any:
            try:
                return own(*arguments, **named)
            except PermissionError, FileExistsError:
                raise
            except Exception as error:  # noqa: BLE001 - the app's code
                self._note_missing_metric(error)
                found.aggregation_error = f"{error!r:.100}"
                return mean(*arguments, **named)

        setattr(probed.strategy, method, aggregate_or_average)
        return probed

    def _note_missing_metric(self, error: BaseException) -> None:
        if isinstance(error, KeyError) and error.args and isinstance(error.args[0], str):
            self._metrics.add(error.args[0])

    def _compare(self, restarts: Sequence[int] | None) -> Findings:
        """Compare the server with a rule that has these restarts, or with Flower's class."""
        found = Findings()
        for rises in (True, False):
            for _ in range(_MOST_ATTEMPTS):
                known, before = frozenset(self._metrics), copy.deepcopy(found)
                try:
                    with redirect_stdout(io.StringIO()), redirect_stderr(io.StringIO()):
                        start = partial(self._start_server, found)
                        rule = None if restarts is None else _RuleRun(start, self._configs, restarts)
                        probed = start()
                        time.sleep(self._pause_seconds)
                        _Rehearsal(probed, self._configs, self._participants, self._metrics, rises, rule, found).run()
                except PermissionError as error:
                    found.others.add(
                        "its own server code could not be tried, because it writes outside the app's folder "
                        f"({error.filename}); give it a relative path, and move the app again"
                    )
                except (Exception, SystemExit) as error:  # noqa: BLE001 - the app's code
                    found.error = f"{error!r:.100}"
                    self._note_missing_metric(error)
                    if isinstance(error, FileExistsError) and not self._pause_seconds:
                        self._pause_seconds = 1  # Apps name their output by the second.
                        found = before
                        continue
                if self._metrics == known:
                    break
                found = before
        return found


class _RuleRun:
    """Calls the rule as a controller does, which is restarted before the rounds in `restarts`."""

    def __init__(self, probe: Callable[[], ProbedServer], configs: RecordedMessages, restarts: Sequence[int]) -> None:
        self._members = {"start_server": staticmethod(probe), "recorded": configs}
        self._restarts = restarts
        self._state: dict[str, Any] = {}
        self.values: Mapping[str, Any] = {}
        """The values that learners get in the next round."""

    def aggregate(self, round: int, model: Weights, results: Sequence[Result]) -> Weights:
        if not self._state or round in self._restarts:
            self._class = type("Rule", (StrategyRule,), self._members)
        updates = []
        for node, trained, examples, metrics, _ in results:
            change = {name: trained[name] - model[name].astype(np.float64) for name in model}
            updates.append(Update(f"site-{node - FIRST_NODE}", change, examples=examples, metrics=metrics))
        rule = self._class(round=round)
        rule.state = self._state
        aggregated: Weights = rule.aggregate(model, updates)
        self.values = {name: config_entry(name, value) for name, value in rule.instruct("site-0").values.items()}
        return aggregated


class _Rehearsal:
    """Plays the clients of one server. It adds the names of the metrics that the server looks for to `metrics`."""

    def __init__(
        self,
        probed: ProbedServer,
        configs: RecordedMessages,
        participants: int,
        metrics: set[str],
        rises: bool,
        rule: _RuleRun | None,
        found: Findings,
    ) -> None:
        self._probed, self._configs, self._participants, self._rises = probed, configs, participants, rises
        self._asked_metrics, self._metrics = metrics, sorted(metrics)
        self._plain, self._rule, self._found = without_own_code(probed.strategy), rule, found
        self._arrays_key, self._config_key, self._examples_key = probed.record_keys
        self._rounds_done = 0
        self._trained_nodes: list[int] = []
        self._model: Weights = {}
        """The model that the server has last sent or aggregated."""

        # Without an initial model, the server would ask a client for it.
        self._initial = probed.weights or {"0": np.ones(3)}
        random = np.random.default_rng(0)
        self._models = []
        for index in range(min(len(probed.grid.node_ids), _MOST_MODELS)):
            scale = -100 if index == 0 and not rises else 0.1  # A server may clip or drop an outlier.
            self._models.append({name: _moved(array, scale, random) for name, array in self._initial.items()})

    def run(self) -> None:
        """Run the server up to its last aggregation, and note the differences. Raises what the app raises."""
        probed, strategy, server = self._probed, self._probed.strategy, self._probed.server
        method = "aggregate_fit" if server else "aggregate_train"
        setattr(strategy, method, partial(self._aggregate, getattr(strategy, method)))
        evaluate_fn = self._central_evaluation() if probed.evaluate_fn else None
        with suppress(Stopped), patch.multiple(MetricRecord, **self._noting_lookups(MetricRecord)):
            if probed.resume:
                probed.resume(self._answer, evaluate_fn)
            else:
                strategy.evaluate_fn = evaluate_fn
                for client in server.client_manager().all().values():
                    self._play(client)
                server.set_max_workers(1)  # The played clients share this object, which has no lock.
                server.fit(probed.rounds, None)
        if self._rounds_done < probed.rounds:
            self._found.others.add(_STOPS_EARLY)

    def _noting_lookups(self, base: Any) -> dict[str, Any]:
        """Return methods for a mapping of metrics that note which names are looked up."""

        def noting(method: Callable[..., Any]) -> Callable[..., Any]:
            def look_up(metrics: object, name: str, *default: Any, **named: Any) -> Any:
                if name != self._examples_key:
                    self._asked_metrics.add(name)
                return method(metrics, name, *default, **named)

            return look_up

        return {name: noting(getattr(base, name)) for name in ("__getitem__", "__contains__", "get")}

    def _value(self, node: int = 0) -> float:
        """Return the current value of all metrics at a node, which is between 0 and 1."""
        progress = (self._rounds_done + 0.01) / (self._probed.rounds + 0.02)
        return float((progress if self._rises else 1 - progress) ** (1 + node % len(self._models) / _MOST_MODELS))

    def _result(self, node: int) -> tuple[Weights, int, dict[str, Any]]:
        """Return a node's trained model, number of examples, and metrics."""
        index = node % len(self._models)
        observed = type("Metrics", (dict,), self._noting_lookups(dict))
        return self._models[index], 50 + 30 * index, observed(dict.fromkeys(self._metrics, self._value(node)))

    def _play(self, client: Any) -> None:
        """Let a client of the older API answer by itself."""

        def fit(request: Any, *_: Any, **__: Any) -> FitRes:
            self._check_request(client.node_id, by_name(arrays_in(request.parameters)), request.config)
            model, examples, metrics = self._result(client.node_id)
            return FitRes(_OK, ndarrays_to_parameters(list(model.values())), examples, metrics)

        initial = ndarrays_to_parameters(list(self._initial.values()))
        client.fit = fit
        client.evaluate = lambda *_, **__: EvaluateRes(_OK, self._value(), *self._result(client.node_id)[1:])
        client.get_parameters = lambda *_, **__: GetParametersRes(_OK, initial)

    def _answer(self, messages: list[Message]) -> list[Message]:
        return [self._reply(message) for message in sorted(messages, key=lambda each: each.metadata.dst_node_id)]

    def _reply(self, message: Message) -> Message:
        node = message.metadata.dst_node_id
        model, examples, metrics = self._result(node)
        content = RecordDict({"metrics": MetricRecord({**metrics, self._examples_key: examples})})
        if message.metadata.message_type.startswith(MessageType.TRAIN):
            sent = message.content
            self._check_request(node, by_name(sent[self._arrays_key]), sent.get(self._config_key, {}))
            content[self._arrays_key] = arrays_of(model)
        return Message(content, reply_to=message)

    def _check_request(self, node: int, model: Weights, config: Mapping[str, Any]) -> None:
        self._trained_nodes.append(node)
        if not is_close(model, self._model or model):
            self._found.others.add(_OTHER_MODEL)
        self._model = model
        expected = {**self._configs.config_of(self._rounds_done + 1), **(self._rule.values if self._rule else {})}
        self._found.changing_keys |= {key for key in {*config, *expected} if config.get(key) != expected.get(key)}

    def _aggregate(self, own_method: Callable[..., Any], *arguments: Any, **named: Any) -> Any:
        """Aggregate a round with the app's strategy, and compare the result with that of its counterpart."""
        if self._probed.server:  # The results arrive in any order.
            results = named["results"] if "results" in named else arguments[1]
            results.sort(key=lambda result: result[0].node_id)
        aggregated = own_method(*arguments, **named)
        nodes, self._trained_nodes = sorted(self._trained_nodes), []
        replied = [Result(node, *self._result(node), {}) for node in nodes]
        self._rounds_done += 1
        if len(nodes) != self._participants:
            self._found.others.add("its server chooses the number of clients as it runs" if nodes else _STOPS_EARLY)
        if nodes:
            expected = self._counterpart(replied)
            if aggregated[0]:
                self._model = by_name(arrays_in(aggregated[0]) if self._probed.server else aggregated[0])
            self._found.has_other_aggregation |= not is_close(self._floats(self._model), self._floats(expected))
        if self._rounds_done == self._probed.rounds or len(self._asked_metrics) > len(self._metrics):
            raise Stopped
        return aggregated

    def _floats(self, model: Weights) -> Weights:
        """Leave out the arrays that began as integers. The controller averages those, whatever the rule."""
        integers = {name for name, array in self._initial.items() if array.dtype.kind != "f"}
        return {name: array for name, array in model.items() if name not in integers}

    def _counterpart(self, results: Sequence[Result]) -> Weights:
        """Return the model that the rule, or else Flower's class, makes of the results of the current round."""
        if self._rule:
            return self._rule.aggregate(self._rounds_done, self._floats(self._model), results)
        if not self._probed.server:
            self._plain.configure_train(self._rounds_done, arrays_of(self._model), ConfigRecord(), self._probed.grid)
        return aggregate(self._probed, self._plain, self._rounds_done, results) or self._model

    def _central_evaluation(self) -> Callable[..., Any]:
        """Return a function that calls the app's `evaluate_fn` for its side effects, and has made-up results."""
        seconds = _EVALUATION_SECONDS

        def evaluate(round: int, model: object, *config: object) -> Any:
            nonlocal seconds
            if seconds > 0 and self._probed.weights and self._probed.evaluate_fn:
                began = time.monotonic()
                model = [array.copy() for array in self._initial.values()] if config else arrays_of(self._initial)
                self._probed.evaluate_fn(round, model, *config)
                seconds -= time.monotonic() - began
            metrics = self._result(0)[2]
            return (self._value(), metrics) if self._probed.server else MetricRecord(dict(metrics))

        return evaluate


def _moved(array: Any, scale: float, random: np.random.Generator) -> Any:
    """Return an array as a client might have trained it."""
    if array.dtype.kind != "f":
        return np.asarray(array + random.integers(1, 9), array.dtype) if array.dtype.kind == "i" else array
    return np.asarray(array + scale * random.random(array.shape, np.float32), array.dtype)
