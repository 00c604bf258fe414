"""Describes what a submission has done to an existing Federation. Pure."""

import re

from metisfl.spec import FederationSpec, SpecError, parse_federation
from metisfl.spec.flat import field_changes, group_names
from metisfl_driver.cluster.access import Json

_FREE_TEXT = re.compile(r"\.(env|parameters)\.|\.(args|command)$")
"""The fields whose values are not shown. They can contain secrets, and the lines often end up in a pipeline's log."""


def described(earlier: Json, sent: Json, applied: Json) -> list[str]:
    """Return a line for each change of the spec, and one for what remains although the sent Federation lacks it."""
    try:
        before = parse_federation(earlier).spec
        requested = parse_federation(sent).spec
        after = parse_federation(applied).spec
    except SpecError:
        return ["the changes are not listed, because this release cannot read the Federation in the cluster"]

    lines = [f"group {name} is removed" for name in sorted(group_names(before) - group_names(after))]
    lines += [f"group {name} is added" for name in sorted(group_names(after) - group_names(before))]
    lines += field_changes(before, after, _FREE_TEXT).values()
    if kept := _kept(requested, after):
        lines.append(f"kept, although not in the file: {', '.join(kept)}")
    return lines


def _kept(requested: FederationSpec, applied: FederationSpec) -> list[str]:
    """Name the groups and fields that other field managers own, such as `kubectl edit` or Helm."""
    groups = [f"group {name}" for name in sorted(group_names(applied) - group_names(requested))]
    # The time of an earlier `metisfl retry` has no further effect.
    paths = [path for path in field_changes(requested, applied) if path != "retryRequestedAt"]
    return groups + paths
