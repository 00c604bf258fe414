"""Decides which edits continue a complete federation, in a cluster and on one machine."""

from pydantic.alias_generators import to_camel

from metisfl.api.reasons import RunReason
from metisfl.spec.kinds import Kind
from metisfl.spec.termination import TerminationSpec

DURATION_GOES_ON = "termination.maxDurationSeconds also counts the time in suspension, and maxActiveSeconds does not"

_LIMITS: dict[str, str] = {
    RunReason.MAX_DURATION_REACHED: "max_duration_seconds",
    RunReason.MAX_ACTIVE_TIME_REACHED: "max_active_seconds",
}
_FINAL = {kind.facts.reason: kind.facts.advice for kind in Kind if not kind.facts.has_rounds}
_FINAL[RunReason.PRIVACY_BUDGET_SPENT] = "you would need more privacy budget, which is fixed"
_CRITERIA: dict[str, str] = {RunReason.TARGET_METRIC_REACHED: "target_metric", RunReason.PLATEAU: "plateau"}


def continues(reason: str, rounds: int, before: TerminationSpec, after: TerminationSpec) -> bool:
    """Return whether changing the termination from `before` to `after` continues a complete run.

    The run has ended for `reason` after `rounds` rounds.
    """
    if rounds >= after.max_rounds or reason in _FINAL:
        return False
    if limit_field := _LIMITS.get(reason):
        old_limit = getattr(before, limit_field)
        new_limit = getattr(after, limit_field)
        return old_limit is not None and (new_limit is None or new_limit > old_limit)
    if criterion_field := _CRITERIA.get(reason):
        return bool(getattr(before, criterion_field) != getattr(after, criterion_field))
    return reason == RunReason.MAX_ROUNDS_REACHED or after.max_rounds > before.max_rounds


def how_to_continue(reason: str, rounds: int, termination: TerminationSpec) -> str:
    """Return advice on the edit that would continue a run which has ended for `reason`."""
    if reason in _FINAL:
        return _FINAL[reason]
    more_rounds = "raise termination.maxRounds"
    if reason == RunReason.FINE_TUNING_DECLINED:
        return f"ask each site to allow table.fineTuning, and {more_rounds}"
    if limit := _LIMITS.get(reason):
        edit = f"raise or remove termination.{to_camel(limit)}"
    elif criterion := _CRITERIA.get(reason):
        edit = f"change or remove termination.{to_camel(criterion)}"
    else:
        return more_rounds
    return edit if rounds < termination.max_rounds else f"{edit}, and {more_rounds}"
