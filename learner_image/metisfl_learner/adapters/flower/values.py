"""Converts between the values of a rule and the records of Flower's messages.

A value named "RECORD/KEY" is an entry of a further record. Any other value is an entry of the config on its way to the
client, and a metric that is not a number on its way back. Bytes for the config travel as an array of uint8 with the
shape (1, length), because a flat array becomes a list. A reply's list of texts or bytes is JSON in such an array.
"""

import json
from collections.abc import Collection, Mapping
from numbers import Real
from typing import Any

import numpy as np
from flwr.app import Array, ArrayRecord, ConfigRecord, MetricRecord, RecordDict

from metisfl.wire.values import Values

LAYOUT = "flower-records"
"""The name of the value that has the names and kinds of a reply's records, as JSON."""

_MODEL, _METRICS = "the model", "the metrics"
_RECORD_TYPES = {kind.__name__: kind for kind in (ArrayRecord, ConfigRecord, MetricRecord)}
_USUAL_METRICS = "metrics"


def add_values(content: RecordDict, config: ConfigRecord, values: Values) -> None:
    """Add the rule's values to a request with this `config`. Raises ValueError if Flower has no place for one."""
    own_records = set(content)
    for name, value in values.items():
        record_name, slash, key = name.partition("/")
        is_array = isinstance(value, np.ndarray)
        if not slash:
            config[name] = config_entry(name, value)
            continue
        record = content.setdefault(record_name, ArrayRecord() if is_array else ConfigRecord())
        if record_name in own_records or is_array != isinstance(record, ArrayRecord):
            raise ValueError(f"the value {name!r} needs another record: a further one has only arrays, or has none")
        record[key] = Array(value) if is_array else value


def config_value(entry: Any) -> Any:
    """Return the value that carries an entry of a config."""
    return np.frombuffer(entry, np.uint8)[None] if isinstance(entry, bytes) else entry


def config_entry(name: str, value: Any) -> Any:
    """Return the entry of a config that a value carries. Raises ValueError if it is an array that Flower refuses."""
    if not isinstance(value, np.ndarray):
        return value
    if value.dtype == np.uint8 and value.shape[:-1] == (1,):
        return value.tobytes()
    if value.ndim > 1:
        raise ValueError(f"Flower's config cannot hold the array {name!r}; name it RECORD/{name} in the rule")
    return value.tolist()


def further_records(content: RecordDict, own_records: Collection[str]) -> dict[str, Any]:
    """Return the entries of a reply's ArrayRecords and ConfigRecords as values, except those of `own_records`."""
    values: dict[str, Any] = {}
    for record_name, record in (*content.array_records.items(), *content.config_records.items()):
        if record_name not in own_records:
            values |= {f"{record_name}/{key}": _value(entry) for key, entry in record.items()}
    return values


def layout_values(content: RecordDict, model: str, metrics: str, usual_model: str) -> dict[str, Any]:
    """Return the values that `restored_reply` needs besides `further_records`, given the names of the two main records.

    There are none for a reply with the usual names whose further records are all ArrayRecords.
    """
    further_metrics = [name for name in content.metric_records if name != metrics]
    if (model, metrics) == (usual_model, _USUAL_METRICS) and not (further_metrics or content.config_records):
        return {}
    kinds = {name: _kind_of(record) for name, record in content.items()} | {model: _MODEL, metrics: _METRICS}
    entries = {f"{name}/{key}": entry for name in further_metrics for key, entry in content[name].items()}
    return {LAYOUT: json.dumps(kinds), **entries}


def restored_reply(model: ArrayRecord, metrics: MetricRecord, values: Values, usual_model: str) -> RecordDict:
    """Return the records of a reply, under the names and with the types that the client gave them."""
    kinds = json.loads(values[LAYOUT]) if LAYOUT in values else {usual_model: _MODEL, _USUAL_METRICS: _METRICS}
    main_records = {_MODEL: model, _METRICS: metrics}
    content = RecordDict()
    for name, kind in kinds.items():
        content[name] = main_records[kind] if kind in main_records else _RECORD_TYPES[kind]()

    for name, value in values.items():
        if name == LAYOUT:
            continue
        record_name, slash, key = name.partition("/")
        if not slash:
            metrics[name] = config_entry(name, value)
            continue
        record = content.setdefault(record_name, ArrayRecord() if isinstance(value, np.ndarray) else ConfigRecord())
        record[key] = Array(value) if isinstance(record, ArrayRecord) else plain_entry(value)
    return content


def plain_entry(value: Any) -> Any:
    """Return the bytes, the list or the single value that a client has returned outside of an ArrayRecord."""
    if not isinstance(value, np.ndarray):
        return value
    if value.dtype == np.uint8 and value.ndim == 2:
        return [each if isinstance(each, str) else bytes(each) for each in json.loads(value.tobytes())]
    return value.tobytes() if value.dtype == np.uint8 else value.tolist()


def other_metrics(metrics: Mapping[str, Any]) -> dict[str, Any]:
    """Return the metrics that are lists, texts or bytes as values."""
    return {name: _value(metric) for name, metric in metrics.items() if not isinstance(metric, Real)}


def _kind_of(record: object) -> str:
    return next(name for name, kind in _RECORD_TYPES.items() if isinstance(record, kind))


def _value(entry: Any) -> Any:
    if isinstance(entry, Array):
        return entry.numpy()
    if isinstance(entry, list) and any(isinstance(each, str | bytes) for each in entry):
        return config_value(json.dumps(entry, default=list).encode())
    return np.frombuffer(entry, np.uint8) if isinstance(entry, bytes) else entry
