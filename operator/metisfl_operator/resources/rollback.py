"""Annotations that keep an older operator from running a federation with less than its spec asks for. Pure.

A rollback also installs the older CustomResourceDefinition. The API server then removes the fields that this definition
does not have, so the Federation itself no longer shows that anything is missing.
"""

import json
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from typing import Any

from metisfl.federation.partitions import PartitionPlan
from metisfl.spec import API_GROUP, FederationSpec
from metisfl.spec.structural import Schema, structural_schema
from metisfl_operator.resources.metadata import Manifest

FIELDS_ANNOTATION = f"{API_GROUP}/spec-fields"
"""On the controller's ConfigMap: the paths of all fields that the spec sets, separated by spaces."""

_OWN_DATA = "learnerGroups.ownData"
"""Not a real field. Operators up to 0.10.0 have stored it in FIELDS_ANNOTATION."""

_PROTECTION = "protection"
"""A key without meaning, which operators up to 0.10.0 have stored in the partition plan."""


def fields_annotation(spec: FederationSpec) -> dict[str, str]:
    """Record the fields that the spec sets. An older release need not know those with default values."""
    document = spec.model_dump(mode="json", by_alias=True, exclude_none=True, exclude_defaults=True)
    return {FIELDS_ANNOTATION: " ".join(sorted(set(_paths(document, _schema()))))}


def unknown_fields(configuration: Manifest | None) -> list[str]:
    """The fields that a newer operator has recorded on the controller's ConfigMap, and that this one does not know."""
    recorded = (configuration or {}).get("metadata", {}).get("annotations", {}).get(FIELDS_ANNOTATION, "")
    return [path for path in recorded.split() if path != _OWN_DATA and not _is_known(path)]


def stored_plan(text: str) -> PartitionPlan:
    """Read the partition plan in a claim's annotation. Raises PlanError."""
    with suppress(ValueError, AttributeError):
        text = json.dumps({key: value for key, value in json.loads(text).items() if key != _PROTECTION})
    return PartitionPlan.parse(text)


@cache
def _schema() -> Schema:
    return structural_schema(FederationSpec)


def _members(node: Schema) -> dict[str, Schema]:
    """The fields of an object, or of the items of a list. Keys that users choose are not fields."""
    members: dict[str, Schema] = node.get("items", node).get("properties", {})
    return members


def _is_known(path: str) -> bool:
    node = _schema()
    for name in path.split("."):
        if name not in _members(node):
            return False
        node = _members(node)[name]
    return True


def _paths(value: Any, node: Schema, prefix: str = "") -> Iterator[str]:
    """Yield the dotted path of each field that `value` sets and its schema `node` defines, without list indices."""
    for item in value if isinstance(value, list) else [value]:
        for name, member in _members(node).items():
            if name in item:
                yield f"{prefix}{name}"
                yield from _paths(item[name], member, f"{prefix}{name}.")
