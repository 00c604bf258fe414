"""Annotations that keep an older operator from running a federation with less than its spec asks for. Pure.

A rollback also installs the older CustomResourceDefinition. The API server then removes the fields that this definition
does not have, so the Federation itself no longer shows that anything is missing.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from typing import Any

from metisfl.federation.partitions import PartitionPlan
from metisfl.federation.sources import Sources
from metisfl.spec import API_GROUP, FederationSpec
from metisfl.spec.structural import Schema, structural_schema
from metisfl_operator.resources.metadata import Manifest
from metisfl_operator.settings import KNOWS_SOURCES, Settings

FIELDS_ANNOTATION = f"{API_GROUP}/spec-fields"
"""On the controller's ConfigMap: the paths of all fields that the spec sets, separated by spaces."""

_OWN_DATA = "learnerGroups.ownData"
"""This is not a real field. It stops operators up to 0.6.0, under which sites would use only a part of their data."""

_PROTECTION = "protection"
_PROTECTING_FIELDS = (
    "learnerGroups.aggregator",
    "parent",
    "privacy.differentialPrivacy",
    "privacy.secureAggregation",
    "table",
    "topology.type",
)
"""Fields that limit what leaves a learner, and that a release up to 0.2.0 does not know, or knows only in part."""


def fields_annotation(sources: Sources, settings: Settings) -> dict[str, str]:
    fields = _fields_in(sources.spec)
    if settings.template_version >= KNOWS_SOURCES and _needs_sources_file(sources):
        fields.add(_OWN_DATA)
    return {FIELDS_ANNOTATION: " ".join(sorted(fields))}


def _needs_sources_file(sources: Sources) -> bool:
    """Return whether a controller would divide the data differently without the file that older operators remove."""
    plan = PartitionPlan.of_controller(json.dumps(sources.plan.for_controller()))
    return (
        plan.offsets != sources.plan.offsets or Sources.on_one_machine(sources.spec, plan).division != sources.division
    )


def unknown_fields(configuration: Manifest | None) -> list[str]:
    """The fields that a newer operator has recorded on the controller's ConfigMap, and that this one does not know."""
    recorded = (configuration or {}).get("metadata", {}).get("annotations", {}).get(FIELDS_ANNOTATION, "")
    return [path for path in recorded.split() if path != _OWN_DATA and not _is_known(path)]


def guarded_plan(plan: PartitionPlan, spec: FederationSpec) -> str:
    """Serialise the partition plan for the claim's annotation, so that old operators refuse a federation with privacy
    settings.

    Operators up to 0.2.0 ignore FIELDS_ANNOTATION, but change nothing if the plan has a key that they do not know. So
    the plan of a protected federation has one. The claim exists from the first pass on, even without a volume.
    """
    protection = sorted(_fields_in(spec).intersection(_PROTECTING_FIELDS))
    return json.dumps({**plan.model_dump(), _PROTECTION: protection}, sort_keys=True) if protection else plan.text()


def stored_plan(text: str) -> PartitionPlan:
    """Read what `guarded_plan` has written. Raises PlanError."""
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


def _fields_in(spec: FederationSpec) -> set[str]:
    """Return the paths of the fields that the spec sets. An older release need not know those with default values."""
    return set(_paths(spec.model_dump(mode="json", by_alias=True, exclude_none=True, exclude_defaults=True), _schema()))


def _paths(value: Any, node: Schema, prefix: str = "") -> Iterator[str]:
    """Yield the dotted path of each field that `value` sets and its schema `node` defines, without list indices."""
    for item in value if isinstance(value, list) else [value]:
        for name, member in _members(node).items():
            if name in item:
                yield f"{prefix}{name}"
                yield from _paths(item[name], member, f"{prefix}{name}.")
