"""Builds and reads the messages that a ClientApp exchanges with Flower's server, whose role the learner plays.

There are two kinds of apps. Functions under `@app.train()` and `@app.evaluate()` get "arrays" and "config", the names
that Flower's strategies use by default. Apps that are made of a `client_fn` call its `fit` and `evaluate`, and have
names of their own for everything.
"""

import math
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any, NamedTuple, Protocol

from flwr.app import Array, ArrayRecord, ConfigRecord, Context, Message, MessageType, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from flwr.common import Code

from metisfl.user_code.signatures import signature_of
from metisfl.wire.values import Values
from metisfl_learner.adapters.common import sanitised
from metisfl_learner.adapters.flower.values import further_records, layout_values
from metisfl_learner.learner import Weights


class Reply(NamedTuple):
    """What a client returned."""

    examples: int
    metrics: Mapping[str, Any]
    weights: Weights
    """The trained weights; empty for an evaluation."""

    values: Values = MappingProxyType({})
    """The entries of the further records of a training's reply."""

    layout: Values = MappingProxyType({})
    """The further values from which the app's own strategy gets the reply's records as they were."""

    fraction: Values = MappingProxyType({})
    """The metric by which the strategy weights this reply, if it is not a whole number."""


class Records(Protocol):
    """The message format of one kind of Flower app. In its methods, `kind` is a MessageType."""

    def request(self, kind: str, weights: Weights, config: ConfigRecord) -> RecordDict: ...

    def reply(self, kind: str, content: RecordDict, names: Weights) -> Reply:
        """Read what the client has returned. `names` has the names of the model's arrays, in their order."""
        ...


@dataclass(frozen=True)
class FunctionRecords:
    """The records of apps with `@app.train()` and `@app.evaluate()`."""

    arrays_key: str = "arrays"
    config_key: str = "config"
    examples_key: str = "num-examples"

    def request(self, kind: str, weights: Weights, config: ConfigRecord) -> RecordDict:
        del kind
        return RecordDict({self.arrays_key: arrays_of(weights), self.config_key: config})

    def reply(self, kind: str, content: RecordDict, names: Weights) -> Reply:
        # The record with the weight comes last, so that its values count if others have the same names.
        metric_records = sorted(content.metric_records, key=lambda name: self.examples_key in content[name])
        metrics = {name: value for record in metric_records for name, value in content[record].items()}
        # A strategy with its own aggregation may read another spelling, so that one stays among the metrics.
        count = metrics.pop(self.examples_key, metrics.get(sanitised(self.examples_key)))
        if count is None:
            raise ValueError(f'the ClientApp\'s {kind} function returned no metric "{self.examples_key}"')
        fraction = {} if count == int(count) else {self.examples_key: count}
        examples = int(metrics.get(FunctionRecords.examples_key, math.ceil(count)) if fraction else count)
        if kind == MessageType.EVALUATE:
            if fraction:  # The usual count has become `examples`. After a training, the app's strategy may read it.
                metrics.pop(FunctionRecords.examples_key, None)
            return Reply(examples, metrics, {}, fraction=fraction)

        models = [key for key, record in content.array_records.items() if set(record) == set(names)]
        if self.arrays_key in models:  # A further record may have the same names, as a control variate does.
            models = [self.arrays_key]
        if len(models) != 1:
            raise ValueError(f"the ClientApp's {kind} function did not return the model's arrays under their names")
        trained = {name: content.array_records[models[0]][name].numpy() for name in names}
        layout = layout_values(content, models[0], metric_records[-1], self.arrays_key)
        return Reply(examples, metrics, trained, further_records(content, models), layout, fraction)


class ClientRecords:
    """The records of apps with a `client_fn`, whose clients have `fit` and `evaluate`."""

    _NAMES = {MessageType.TRAIN: "fit", MessageType.EVALUATE: "evaluate"}

    def request(self, kind: str, weights: Weights, config: ConfigRecord) -> RecordDict:
        method = self._NAMES[kind]
        return RecordDict({f"{method}ins.parameters": arrays_of(weights), f"{method}ins.config": config})

    def reply(self, kind: str, content: RecordDict, names: Weights) -> Reply:
        prefix = f"{self._NAMES[kind]}res"
        status = content[f"{prefix}.status"]
        if kind == MessageType.EVALUATE and status["code"] == Code.EVALUATE_NOT_IMPLEMENTED.value:
            return Reply(0, {}, {})
        examples = int(content[f"{prefix}.num_examples"]["num_examples"])
        metrics = dict(content[f"{prefix}.metrics"])
        if kind == MessageType.EVALUATE:
            return Reply(examples, {"loss": content[f"{prefix}.loss"]["loss"], **metrics}, {})

        arrays = content[f"{prefix}.parameters"].to_numpy_ndarrays()
        if len(arrays) != len(names):
            raise ValueError(f"the client's fit returned {len(arrays)} arrays, and the model has {len(names)}")
        return Reply(examples, metrics, dict(zip(names, arrays, strict=True)))


def records_of(app: ClientApp, functions: FunctionRecords) -> Records:
    """Return the message format that fits this kind of app, which is `functions` if it has no `client_fn`.

    If the app has no evaluate function, register one that reports zero examples.
    """

    def evaluate(message: Message, context: Context) -> Message:
        del context
        return Message(RecordDict({"metrics": MetricRecord({functions.examples_key: 0})}), reply_to=message)

    try:
        register = app.evaluate()
    except ValueError:  # The app was built from a client_fn.
        return ClientRecords()
    with suppress(ValueError):  # The app already has an evaluate function.
        register(evaluate)
    return functions


def call_evaluate_fn(evaluate_fn: Callable[..., Any], round: int, weights: Weights) -> Mapping[str, Any]:
    """Return the metrics of a server's `evaluate_fn`. That of the older API is known by its third argument."""
    try:
        signature_of(evaluate_fn).bind(round, weights)
    except TypeError:
        result = evaluate_fn(round, [array.copy() for array in weights.values()], {})
        return {} if result is None else {"loss": result[0], **result[1]}
    result = evaluate_fn(round, arrays_of(weights))
    return {} if result is None else dict(result)


def arrays_of(weights: Weights) -> ArrayRecord:
    """Return the arrays in the form in which Flower sends them."""
    return ArrayRecord({name: Array(array) for name, array in weights.items()})
