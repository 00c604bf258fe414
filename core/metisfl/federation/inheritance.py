"""The settings that groups behind aggregators inherit, according to `metisfl.spec.field_table`."""

from collections.abc import Mapping
from typing import Any

from metisfl.spec import FederationSpec
from metisfl.spec.field_table import ROWS, InGroups
from metisfl.spec.protocol import AsynchronousSpec

Settings = Mapping[str, Any]
"""JSON values by their path in the spec, such as "aggregation.clipNorm"."""

MASKS = "privacy.secureAggregation"
DIFFERENTIAL_PRIVACY = "privacy.differentialPrivacy"
_QUORUM = "protocol.synchronous.quorumPercent"
_DEADLINE = "protocol.synchronous.roundDeadlineSeconds"

SENT_TO_SITES = (
    *(row.path for row in ROWS if row.in_groups is InGroups.INHERITED),
    *dict.fromkeys(row.path.rpartition(".")[0] for row in ROWS if row.in_groups is InGroups.INHERITED_WHOLE),
)
_NOT_AT_SITES = tuple(row.path for row in ROWS if row.in_groups is InGroups.NOT_AT_SITES)


def inherited_settings(spec: FederationSpec, *, at_site: bool) -> Settings:
    """Return the settings that a group behind an aggregator inherits from this spec, by their paths.

    With `at_site`, the group is at an external site, which decides some settings for itself. Defaults are left out, so
    a site with an older release only has to know the fields that are in use.
    """
    if spec.table is not None:
        spec = spec.model_copy(update={"table": spec.table.for_sites()})
    document = spec.without_type_none().model_dump(mode="json", by_alias=True, exclude_none=True, exclude_defaults=True)

    paths = SENT_TO_SITES if at_site else SENT_TO_SITES + _NOT_AT_SITES
    settings = {}
    for path in paths:
        value = _value_at(document, path)
        if value is not None:
            settings[path] = value

    protocol = spec.protocol.member
    if isinstance(protocol, AsynchronousSpec):
        # A group always has rounds. Like its parent, it must be able to continue with a single learner.
        settings[_QUORUM] = 1
        if protocol.round_deadline_seconds is not None:
            settings[_DEADLINE] = protocol.round_deadline_seconds
    return settings


def _value_at(document: Mapping[str, Any], path: str) -> Any:
    """Return the value at a dotted path in nested mappings, or None if there is none."""
    key, _, rest = path.partition(".")
    return _value_at(document.get(key, {}), rest) if rest else document.get(key)
