"""What a controller is told about its federation."""

from typing import Any

from metisfl.spec import Federation, parse_federation
from metisfl.spec.groups import AGGREGATOR_SHAPE, AggregatorSpec
from metisfl.spec.pods import PodOptions

SOURCES_FILE = "data-sources.json"
"""The file beside the controller's partition plan that has `Sources.text()`."""

_POD_FIELDS = {"image", *PodOptions.model_fields}
_AGGREGATOR_POD_FIELDS = AggregatorSpec.model_fields.keys() - AGGREGATOR_SHAPE
OPERATOR_FIELDS: dict[str, Any] = {
    "suspend": True,
    "retry_requested_at": True,
    "start_deadline_seconds": True,
    "ttl_seconds_after_finished": True,
    "learner": {"source_ref": True},
    "controller": {"protect_from_eviction", "aggregator_resources", "expose", "source_ref", *_POD_FIELDS},
    "learner_groups": {"__all__": {**dict.fromkeys(_POD_FIELDS, True), "aggregator": _AGGREGATOR_POD_FIELDS}},
}
"""The fields of the spec that only the operator uses. Some may be large or confidential."""


def without_operator_fields(federation: Federation) -> Federation:
    """Return the federation as a controller in a pod gets it."""
    document = federation.model_dump(mode="json", by_alias=True, exclude_unset=True, exclude={"spec": OPERATOR_FIELDS})
    return parse_federation(document)
