"""The ConfigMap that the controller reads: the Federation and the partition plan."""

from __future__ import annotations

import json
from typing import Any

from metisfl.api.configuration import configuration_digest
from metisfl.federation.partitions import PartitionPlan
from metisfl.spec import Federation, parse_federation
from metisfl.spec.groups import AGGREGATOR_SHAPE, AggregatorSpec
from metisfl.spec.pods import PodOptions
from metisfl_operator import names
from metisfl_operator.resources.metadata import Manifest, Owner, metadata

# Fields that only the operator uses. Some may be large or confidential.
_POD_FIELDS = {"image", *PodOptions.model_fields}
_AGGREGATOR_POD_FIELDS = AggregatorSpec.model_fields.keys() - AGGREGATOR_SHAPE
_OPERATOR_FIELDS: dict[str, Any] = {
    "suspend": True,
    "retry_requested_at": True,
    "start_deadline_seconds": True,
    "ttl_seconds_after_finished": True,
    "learner": {"source_ref": True},
    "controller": {"protect_from_eviction", "aggregator_resources", "expose", "source_ref", *_POD_FIELDS},
    "learner_groups": {"__all__": {**dict.fromkeys(_POD_FIELDS, True), "aggregator": _AGGREGATOR_POD_FIELDS}},
}


def controller_config(federation: Federation, owner: Owner) -> dict[str, str]:
    """The Federation for the controller, as JSON text with a stable order. The plan is a separate file."""
    document = {
        "apiVersion": federation.api_version,
        "kind": federation.kind,
        "metadata": {"name": owner.name, "namespace": owner.namespace, "uid": owner.identity},
        # Without default values, so that a controller of an older release does not have to know fields that nobody has
        # set.
        "spec": federation.spec.model_dump(
            mode="json", by_alias=True, exclude_none=True, exclude_defaults=True, exclude=_OPERATOR_FIELDS
        ),
    }
    return {names.CONFIG_FILE: _text(document)}


def config_map(
    owner: Owner, config: dict[str, str], plan: PartitionPlan, annotations: dict[str, str] | None = None
) -> Manifest:
    meta = metadata(owner, names.controller_name(owner.name), names.labels(owner.name, names.CONTROLLER))
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {**meta, "annotations": annotations} if annotations else meta,
        "data": {**config, names.PLAN_FILE: _text(plan.for_controller())},
    }


def accepted_federation(found: Manifest | None) -> Federation | None:
    """The Federation in an existing ConfigMap; None if there is none that can be read."""
    text = (found or {}).get("data", {}).get(names.CONFIG_FILE)
    try:
        return None if text is None else parse_federation(json.loads(text))
    except ValueError:
        return None


def digest_of(configuration: Manifest) -> str:
    """The digest that a controller reports once it has read this ConfigMap."""
    data = configuration["data"]
    return configuration_digest(data[names.CONFIG_FILE], data[names.PLAN_FILE])


def _text(document: object) -> str:
    return json.dumps(document, indent=2, sort_keys=True) + "\n"
