"""Hands the results of trainings to a strategy, in either of Flower's APIs."""

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from flwr.app import Message, MessageType, MetricRecord, RecordDict
from flwr.common import Code, FitRes, Status, ndarrays_to_parameters, parameters_to_ndarrays
from flwr.server.compat.grid_client_proxy import GridClientProxy

from metisfl_learner.adapters.common import sanitised
from metisfl_learner.adapters.flower.records import arrays_of
from metisfl_learner.adapters.flower.server_probe import ProbedServer
from metisfl_learner.adapters.flower.values import plain_entry, restored_reply
from metisfl_learner.adapters.flower.weights import by_name
from metisfl_learner.learner import Weights


class Result(NamedTuple):
    """What a node has returned from its training."""

    node: int
    weights: Weights
    examples: int
    metrics: Mapping[str, float]
    values: Mapping[str, Any]


def aggregate(probed: ProbedServer, strategy: Any, round: int, results: Sequence[Result]) -> Weights | None:
    """Return the model that a strategy for the API of `probed` makes of the results, or None if it makes none."""
    if probed.server is None:
        arrays, _ = strategy.aggregate_train(round, [_reply(result, probed.record_keys) for result in results])
        return by_name(arrays) if arrays else None
    pairs = [(GridClientProxy(result.node, probed.grid, 1), _fit_result(result)) for result in results]
    parameters, _ = strategy.aggregate_fit(round, pairs, [])
    return by_name(parameters_to_ndarrays(parameters)) if parameters else None


class _WithOriginalNames:
    """Lets a strategy find a metric such as "train-loss", which a federation calls "train_loss"."""

    def _call(self, method: str, name: str, *default: Any) -> Any:
        metrics: Any = super()
        return getattr(metrics, method)(name if metrics.__contains__(name) else sanitised(name), *default)

    def __getitem__(self, name: str) -> Any:
        return self._call("__getitem__", name)

    def __contains__(self, name: Any) -> Any:
        return self._call("__contains__", name)

    def get(self, name: str, default: Any = None) -> Any:
        return self._call("get", name, default)


class _Metrics(_WithOriginalNames, dict[str, Any]):
    pass


class _MetricRecord(_WithOriginalNames, MetricRecord):
    pass


def _reply(result: Result, record_keys: Sequence[str]) -> Message:
    arrays_key, _, examples_key = record_keys
    metrics = _MetricRecord({**_as_sent(result.metrics), examples_key: result.examples})
    content = restored_reply(arrays_of(result.weights), metrics, result.values, arrays_key)
    return Message(content, reply_to=Message(RecordDict(), result.node, MessageType.TRAIN))


def _fit_result(result: Result) -> FitRes:
    parameters = ndarrays_to_parameters(list(result.weights.values()))
    values = {name: plain_entry(value) for name, value in result.values.items()}
    metrics = _Metrics(_as_sent(result.metrics) | values)
    return FitRes(Status(Code.OK, ""), parameters, result.examples, metrics)


def _as_sent(metrics: Mapping[str, float]) -> dict[str, Any]:
    """Restore the integers, which have travelled as floats."""
    return {name: int(value) if float(value).is_integer() else value for name, value in metrics.items()}
