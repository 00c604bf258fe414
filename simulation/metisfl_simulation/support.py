"""Refuses the fields of a spec that `metisfl.spec.field_table` does not list as simulated or ignored."""

from collections.abc import Iterator
from typing import Any

from metisfl.spec import FederationSpec
from metisfl.spec.field_table import NEEDS_A_RUN, ROWS
from metisfl.spec.privacy import drop_earlier_range
from metisfl.spec.table import StatisticsMode


def refusals(spec: FederationSpec) -> list[str]:
    """Return a message for each field of the spec that is set and cannot be simulated."""
    document = spec.without_type_none().model_dump(mode="json", by_alias=True, exclude_none=True, exclude_defaults=True)
    drop_earlier_range(document)
    reasons: dict[str, str] = {}
    for key, value in document.items():
        reasons.update(_refused(key, value))

    if spec.table is not None and spec.table.statistics is StatisticsMode.ONLY:
        reasons["table.statistics"] = "statistics alone have no rounds; use `metisfl run`"
    if spec.evaluates_only:
        reasons = {"learnerGroups": "evaluators alone have no rounds; use `metisfl run`"}
    return [f"spec.{path} cannot be simulated: {reason}" for path, reason in reasons.items()]


def _refused(path: str, value: Any) -> Iterator[tuple[str, str]]:
    """Yield the refused paths at or below `path`, with the reasons.

    An object is refused as a whole if all its fields are, for the same reason.
    """
    if value is False:
        return

    # A decision that is a string is the reason for a refusal.
    decisions = {row.path: row.in_simulations for row in ROWS if row.path == path or row.path.startswith(f"{path}.")}
    decision, *other_decisions = set(decisions.values()) or {NEEDS_A_RUN}
    if isinstance(decision, str) and not other_decisions:
        yield path, decision
    elif path not in decisions:
        members = value if isinstance(value, list) else [value]
        for member in members:
            for key, inner in member.items():
                yield from _refused(f"{path}.{key}", inner)
