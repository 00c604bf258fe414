"""Compares a Federation's fixed fields with those of the stored state that it continues from.

In a cluster, the API server keeps these fields from changing. Files and options have no such guard, so the history
records the values. Otherwise, a forgotten `--set` could turn secure aggregation off in the middle of a run.
"""

import json
import sqlite3
from collections.abc import Iterator, Mapping
from pathlib import PurePosixPath
from typing import Any
from urllib.parse import urlsplit

from metisfl.spec import Federation
from metisfl.spec.conditions import value_at
from metisfl.spec.field_table import FIXED
from metisfl.spec.privacy import (
    EARLIER_RANGE,
    MetricsMasking,
    MetricsMode,
    PrivacySpec,
    PrivacyUnit,
    SecureAggregationType,
)
from metisfl.spec.protocol import AsynchronousSpec, ProtocolType
from metisfl.spec.topology import TopologyType
from metisfl.text import listed

type FixedValues = Mapping[str, Any]
"""JSON values by their path below `spec`."""

_WITHOUT_EFFECT_ON_TRAINING = ("managedBy", "existingClaim", "storage", "parent")
_BUFFER_SIZE = "protocol.asynchronous.bufferSize"
_RANGE = "privacy.secureAggregation.clippingRange"
_PRIVATE_METRICS = "differentialPrivacy.metrics Private"
_MASKED_METRICS = "secureAggregation.metrics Masked"
_PROTECTIONS = {
    "secureAggregation": "masks",
    "differentialPrivacy": "noise",
    _PRIVATE_METRICS: "noise in metrics",
    _MASKED_METRICS: "masked metrics",
}


class FixedFieldsError(Exception):
    """The federation must not continue from the stored state. The message names the fields and their values."""


def fixed_values(federation: Federation) -> FixedValues:
    """Return the values of the fixed fields that affect training, by their paths below `spec`. Includes defaults."""
    spec = federation.spec.without_type_none().model_dump(mode="json", by_alias=True)
    spec["privacy"] = spec["privacy"] or PrivacySpec().model_dump(by_alias=True)

    # Only the names of files, because folders can move, and URLs can have signatures, which are secret and expire.
    initial = spec["initialModel"]
    if initial["file"]:
        initial["file"] = PurePosixPath(initial["file"]).name
    if initial["url"]:
        initial["url"] = PurePosixPath(urlsplit(initial["url"]).path).name

    values = {}
    for fixed in FIXED:
        if fixed.field not in _WITHOUT_EFFECT_ON_TRAINING:
            path_below_spec = (*fixed.path[1:], fixed.field)
            for path, value in _values_at(spec, path_below_spec):
                values[".".join(path)] = fixed.fixed_part(value)
    return values


def with_stored_defaults(federation: Federation, stored: FixedValues) -> Federation:
    """Return the federation with its run's values for the omitted fields whose default has changed."""
    spec = federation.spec
    min_texts = value_at(stored, ["table", "text", "minTexts"])
    if spec.table is not None and min_texts == 1:
        spec = spec.model_copy(update={"table": spec.table.with_default_min_texts(min_texts)})
    return _with_stored_range(federation.model_copy(update={"spec": spec}), stored)


def _with_stored_range(federation: Federation, stored: FixedValues) -> Federation:
    """Return the federation with the earlier default of `clippingRange`, if it sets none and its run has that range."""
    spec = federation.spec
    if spec.privacy is None or spec.secure_aggregation is None or spec.secure_aggregation.clipping_range is not None:
        return federation
    if value_at(stored, _RANGE.split(".")) != EARLIER_RANGE:
        return federation
    masks = spec.secure_aggregation.model_copy(update={"clipping_range": EARLIER_RANGE})
    privacy = spec.privacy.model_copy(update={"secure_aggregation": masks})
    return federation.model_copy(update={"spec": spec.model_copy(update={"privacy": privacy})})


def check_resumed(stored: FixedValues, federation: Federation, *, has_model: bool) -> list[str]:
    """Check that a federation may resume from its own stored state, and return the changes to warn about.

    Fixed fields may change until there is a model, so that a wrong entrypoint can be corrected. Those of an
    aggregator's group may always change, because they are derived from its parent's. In no case may masks or noise be
    turned off. Raises FixedFieldsError for a change that is not allowed.
    """
    current = fixed_values(with_stored_defaults(federation, stored))
    stored = _with_later_fields(stored)
    if _privacy_unit(stored) and _privacy_unit(current):
        # Earlier releases did not record sharedNoise, and `_changes` would ignore it.
        noise = {"sharedNoise": None, **stored["privacy"]["differentialPrivacy"]}
        stored = {**stored, "privacy": {**stored["privacy"], "differentialPrivacy": noise}}

    changes = list(_changes(_with_buffer_size(stored), _with_buffer_size(current)))
    is_aggregator_group = federation.spec.parent is not None
    may_change = not has_model or is_aggregator_group
    if _lost_protection(stored, current) or (changes and not may_change):
        raise FixedFieldsError(f"fixed fields have changed: {'; '.join(changes)}")
    return [] if is_aggregator_group else changes


def check_adopted(stored: FixedValues, federation: Federation) -> list[str]:
    """Check that a federation may continue from another one's archive or volume, and return the changes to warn about.

    Most fixed fields may differ. Raises FixedFieldsError if the encryption differs, if masks or noise would be turned
    off, or if the privacy budgets of the two federations cannot be added.
    """
    current = fixed_values(with_stored_defaults(federation, stored))
    if stored and _encryption_setting(stored) != _encryption_setting(current):
        raise FixedFieldsError(
            f"it was trained with {_encryption_setting(stored)}, and this federation has "
            f"{_encryption_setting(current)}: set the earlier value, or start a new federation with the model as its "
            "initialModel, after `metisfl model decrypt` if it is encrypted"
        )
    if lost := _lost_protection(stored, current):
        raise FixedFieldsError(
            f"it was trained with privacy.{lost}, which this federation does not set: set it, or, to train "
            f"without {_PROTECTIONS[lost]}, start a new federation with the model as its initialModel"
        )
    _check_budgets_add_up(stored, current)
    comparable_values = {path: value for path, value in _with_later_fields(stored).items() if path != "initialModel"}
    return list(_changes(_with_buffer_size(comparable_values), _with_buffer_size(current)))


def _check_budgets_add_up(stored: FixedValues, now: FixedValues) -> None:
    """Check that the ε spent so far can be added to that of the new federation.

    Raises FixedFieldsError if the unit, the shared noise or the column of persons differs.
    """
    unit = _privacy_unit(stored)
    if unit is None:
        return
    if unit != _privacy_unit(now):
        raise FixedFieldsError(
            f"it was trained with privacy.differentialPrivacy.unit {unit}, and budgets of different units do not add "
            "up: set that unit, or start a new federation with the model as its initialModel"
        )
    shared_noise = _shared_noise(stored)
    if shared_noise != _shared_noise(now):
        raise FixedFieldsError(
            f"it was trained with privacy.differentialPrivacy.sharedNoise {_value_text(shared_noise)}, and one ε "
            "cannot rest on different assumptions: keep that setting, or start a new federation with the model as its "
            "initialModel"
        )
    if unit == PrivacyUnit.PERSON and (column := _person_column(stored)) != _person_column(now):
        raise FixedFieldsError(
            f"it was trained with unit Person and table.person {_value_text(column)}, and budgets of different persons "
            "do not add up: set that value, or start a new federation with the model as its initialModel"
        )


def read_fixed_values(history: sqlite3.Connection) -> FixedValues:
    """Read the fixed values that a history has recorded. Raises sqlite3.Error and ValueError.

    The result is empty if the history is from a release that did not record them.
    """
    if history.execute("SELECT 1 FROM sqlite_master WHERE name = 'fixed_fields'").fetchone() is None:
        return {}
    return {path: json.loads(str(value)) for path, value in history.execute("SELECT path, value FROM fixed_fields")}


def write_fixed_values(history: sqlite3.Connection, values: FixedValues) -> None:
    """Replace the recorded values, in the caller's transaction."""
    history.execute("DELETE FROM fixed_fields")
    rows = [(path, json.dumps(value)) for path, value in values.items()]
    history.executemany("INSERT INTO fixed_fields (path, value) VALUES (?, ?)", rows)


def _with_later_fields(stored: FixedValues) -> FixedValues:
    """Return the stored values with None for the fields that earlier releases did not have.

    Setting such a field then counts as a change, whereas `_changes` ignores fields that were not recorded.
    """
    if not stored:
        return stored
    return {"derived": None, "where": None, "training.seed": None, "training.gradientSteps": None, **stored}


def _with_buffer_size(values: FixedValues) -> FixedValues:
    """Fill in the default buffer size, which a spec without `protocol.asynchronous` has too."""
    if values.get("protocol.type") != ProtocolType.ASYNCHRONOUS:
        return values
    return {**values, _BUFFER_SIZE: values.get(_BUFFER_SIZE) or AsynchronousSpec().buffer_size}


def _lost_protection(stored: FixedValues, now: FixedValues) -> str | None:
    """Return the name of a protection in `privacy` that was set and no longer is, or None if there is none."""
    for name in _PROTECTIONS:
        if _has_protection(name, stored) and not _has_protection(name, now):
            return name
    return None


def _encryption_setting(values: FixedValues) -> str:
    """Return the setting that encrypts the stored versions, or "no encryption", as text for a message."""
    if _has_protection("secureAggregation", values):
        secure_aggregation = values["privacy"]["secureAggregation"]
        if secure_aggregation.get("type") == SecureAggregationType.CKKS:
            return "privacy.secureAggregation.type Ckks"
    if values.get("topology.type") == TopologyType.SWARM:
        return "topology.type Swarm"
    return "no encryption"


def _privacy_unit(values: FixedValues) -> str | None:
    """Return the unit of differential privacy, or None without differential privacy."""
    if not _has_protection("differentialPrivacy", values):
        return None
    unit: str | None = values["privacy"]["differentialPrivacy"].get("unit")
    return unit


def _shared_noise(values: FixedValues) -> object:
    return values["privacy"]["differentialPrivacy"].get("sharedNoise")


def _person_column(values: FixedValues) -> str | None:
    return (values.get("table") or {}).get("person")


def _has_protection(protection: str, values: FixedValues) -> bool:
    """Return whether the values turn on a protection, which is one of the keys of _PROTECTIONS."""
    privacy = values.get("privacy")
    if protection == _PRIVATE_METRICS and _has_protection("differentialPrivacy", values):
        return bool(values["privacy"]["differentialPrivacy"].get("metrics") == MetricsMode.PRIVATE)
    if protection == _MASKED_METRICS and _has_protection("secureAggregation", values):
        return bool(values["privacy"]["secureAggregation"].get("metrics") == MetricsMasking.MASKED)
    return isinstance(privacy, dict) and privacy.get(protection) is not None


def _values_at(value: Any, rest: tuple[str, ...], path: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], Any]]:
    """Yield the full path and the value of each field that the keys in `rest` lead to from `value`.

    A key that ends with `[]` stands for all entries of a list, which appear in the full path by their names. `path` has
    the keys that have been followed so far.
    """
    if not rest:
        yield path, value
    elif rest[0].endswith("[]"):
        key = rest[0].removesuffix("[]")
        for entry in value[key]:
            yield from _values_at(entry, rest[1:], (*path, key, entry["name"]))
    else:
        yield from _values_at((value or {}).get(rest[0]), rest[1:], (*path, rest[0]))


def _changes(old: FixedValues, new: FixedValues, prefix: str = "") -> Iterator[str]:
    """Describe each value that differs. Keys on only one side are no change: they belong to added or removed groups, or
    to another release."""
    for key, after in new.items():
        if key not in old:
            continue
        before = old[key]
        path = prefix + key
        if isinstance(before, dict) and isinstance(after, dict):
            yield from _changes(before, after, f"{path}.")
        elif _without_unset(before) == _without_unset(after):
            continue
        elif path == _RANGE and before is None:
            continue  # A run that has stopped for lack of a range goes on with one.
        elif path == "analyses" and before and after:
            yield "analyses have changed, so the results of all of them are computed again"
        elif path == "table.columns":
            yield f"table.columns differ in {_changed_columns(before, after)}"
        else:
            yield f"{path} was {_value_text(before)} and is now {_value_text(after)}"


def _changed_columns(old: list[dict[str, Any]], new: list[dict[str, Any]]) -> str:
    """List the columns that were added, removed or changed. If there are none, only their order differs."""
    before = {column["name"]: _without_unset(column) for column in old}
    after = {column["name"]: _without_unset(column) for column in new}
    names = [repr(name) for name in before | after if before.get(name) != after.get(name)]
    return listed(names) if names else "their order"


def _without_unset(value: Any) -> Any:
    """Drop null fields at any depth, because entries of lists, such as columns, gain optional fields over time."""
    if isinstance(value, dict):
        return {key: _without_unset(child) for key, child in value.items() if child is not None}
    if isinstance(value, list):
        return [_without_unset(child) for child in value]
    return value


def _value_text(value: object) -> str:
    return "not set" if value is None else json.dumps(value, ensure_ascii=False)
