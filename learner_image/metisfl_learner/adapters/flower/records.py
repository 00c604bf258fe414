"""Builds and reads the messages that a ClientApp exchanges with Flower's server, whose role the learner plays.

There are two kinds of apps. Functions under `@app.train()` and `@app.evaluate()` get "arrays" and "config", the names
that Flower's strategies use by default. Apps that are made of a `client_fn` call its `fit` and `evaluate`, and have
names of their own for everything.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, NamedTuple, Protocol

from flwr.app import Array, ArrayRecord, ConfigRecord, MessageType, RecordDict

from metisfl_learner.learner import Weights


class Reply(NamedTuple):
    """What a client returned."""

    examples: int
    metrics: Mapping[str, Any]
    weights: Weights
    """The trained weights; empty for an evaluation."""


class Records(Protocol):
    """The message format of one kind of Flower app. In its methods, `kind` is a MessageType."""

    def request(self, kind: str, weights: Weights, config: Mapping[str, Any]) -> RecordDict: ...

    def reply(self, kind: str, content: RecordDict, names: Weights) -> Reply:
        """Read what the client has returned. `names` has the names of the model's arrays, in their order."""
        ...


class FunctionRecords:
    """The records of apps with `@app.train()` and `@app.evaluate()`."""

    def request(self, kind: str, weights: Weights, config: Mapping[str, Any]) -> RecordDict:
        del kind
        return RecordDict({"arrays": arrays_of(weights), "config": ConfigRecord(dict(config))})

    def reply(self, kind: str, content: RecordDict, names: Weights) -> Reply:
        metrics = {name: value for record in content.metric_records.values() for name, value in record.items()}
        if "num-examples" not in metrics:
            raise ValueError(f'the ClientApp\'s {kind} function returned no metric "num-examples"')
        examples = int(metrics.pop("num-examples"))
        if kind == MessageType.EVALUATE:
            return Reply(examples, metrics, {})

        records = list(content.array_records.values())
        if len(records) != 1 or set(records[0]) != set(names):
            raise ValueError(f"the ClientApp's {kind} function did not return the model's arrays under their names")
        return Reply(examples, metrics, {name: records[0][name].numpy() for name in names})


class ClientRecords:
    """The records of apps with a `client_fn`, whose clients have `fit` and `evaluate`."""

    _NAMES = {MessageType.TRAIN: "fit", MessageType.EVALUATE: "evaluate"}

    def request(self, kind: str, weights: Weights, config: Mapping[str, Any]) -> RecordDict:
        method = self._NAMES[kind]
        # These clients are written in Python's style: config["local_epochs"].
        settings = ConfigRecord({key.replace("-", "_"): value for key, value in config.items()})
        return RecordDict({f"{method}ins.parameters": arrays_of(weights), f"{method}ins.config": settings})

    def reply(self, kind: str, content: RecordDict, names: Weights) -> Reply:
        prefix = f"{self._NAMES[kind]}res"
        examples = int(content[f"{prefix}.num_examples"]["num_examples"])
        metrics = dict(content[f"{prefix}.metrics"])
        if kind == MessageType.EVALUATE:
            return Reply(examples, {"loss": content[f"{prefix}.loss"]["loss"], **metrics}, {})

        arrays = content[f"{prefix}.parameters"].to_numpy_ndarrays()
        if len(arrays) != len(names):
            raise ValueError(f"the client's fit returned {len(arrays)} arrays, and the model has {len(names)}")
        return Reply(examples, metrics, dict(zip(names, arrays, strict=True)))


def arrays_of(weights: Weights) -> ArrayRecord:
    """Return the arrays in the form in which Flower sends them."""
    return ArrayRecord({name: Array(array) for name, array in weights.items()})
