"""What dashboards show of a federation's status, which outlasts its controller. Pure."""

import re
from collections.abc import Iterator
from enum import IntEnum
from typing import NamedTuple

from metisfl.api import FederationState
from metisfl.api.reasons import RunReason
from metisfl.spec.status import ConditionStatus, ConditionType, FederationStatus, ResultStatus
from metisfl.spec.termination import MetricSource
from metisfl_operator.reconcile.conditions import find
from metisfl_operator.reconcile.reasons import Reason


class Health(IntEnum):
    """One state for all conditions. A higher one needs more attention."""

    COMPLETE = 0
    SUSPENDED = 1
    RUNNING = 2
    WAITING = 3
    DEGRADED = 4
    STUCK = 5
    FAILED = 6


class Figure(NamedTuple):
    """A sample of one of the GAUGES, with the values of its labels."""

    gauge: str
    labels: tuple[str, ...]
    value: float


GAUGES = {
    "health": (("reason",), ", ".join(f"{health.value} {health.name.lower()}" for health in Health)),
    "warning": (("reason",), "1 for each kind of warning in the status"),
    "rounds": (("kind",), "Rounds by kind: current, committed, limit, result (the round that made the result)"),
    "result_metric": (
        ("metric", "source", "note"),
        "Metrics of the run's result, as in status.result; the note has the error from noise, or says `partial`",
    ),
    "epsilon": (
        ("kind",),
        "Spent epsilon of differential privacy; the kind is `spent`, or `at least` for a lower bound",
    ),
}
"""The labels and the meaning of each gauge, by the end of its name."""

_WITHOUT_FAULT: dict[str, Health] = {
    Reason.SUSPENDED: Health.SUSPENDED,
    RunReason.PAUSED: Health.SUSPENDED,
    Reason.QUEUED: Health.WAITING,
    Reason.STARTING: Health.WAITING,
    Reason.WAITING_FOR_CLEANUP: Health.WAITING,
    Reason.WAITING_FOR_CONTROLLER: Health.WAITING,
    Reason.WAITING_FOR_SITES: Health.WAITING,
    Reason.INITIAL_MODEL_UNAVAILABLE: Health.WAITING,
    RunReason.LEARNERS_MISSING: Health.WAITING,
    FederationState.WAITING_FOR_LEARNERS: Health.WAITING,
}


def figures(status: FederationStatus, *, is_private: bool) -> Iterator[Figure]:
    """Yield what the status says. `is_private` is whether the spec has differential privacy."""
    health, reason = health_of(status)
    yield Figure("health", (reason,), health)
    if warnings := find(status.conditions, ConditionType.WARNINGS):
        for kind in sorted(set(re.findall(r"^[A-Z][A-Za-z0-9]+", warnings.message, re.MULTILINE))):
            yield Figure("warning", (kind,), 1)

    rounds = {
        "current": status.current_round or 0,
        "committed": status.global_model.version if status.global_model else 0,
        "limit": status.max_rounds,
        "result": status.result.version if status.result else None,
    }
    yield from (Figure("rounds", (kind,), count) for kind, count in rounds.items() if count is not None)
    if status.result:
        yield from _result_metrics(status.result)
    if status.privacy:
        yield Figure("epsilon", ("at least" if status.privacy.incomplete else "spent",), float(status.privacy.epsilon))
    elif is_private:
        yield Figure("epsilon", ("at least",), 0)


def health_of(status: FederationStatus) -> tuple[Health, str]:
    """Return the federation's state, and the reason of the condition that decides it."""
    true = {each.type: each.reason for each in status.conditions if each.status == ConditionStatus.TRUE}
    false = {each.type: each.reason for each in status.conditions if each.status == ConditionStatus.FALSE}
    stopped_by = false.get(ConditionType.PROGRESSING)
    if ConditionType.FAILED in true:
        return Health.FAILED, true[ConditionType.FAILED]
    if stopped_by and stopped_by != Reason.COMPLETED:
        return _WITHOUT_FAULT.get(stopped_by, Health.STUCK), stopped_by
    if false.get(ConditionType.MODEL_DELIVERED) == Reason.DELIVERY_FAILED:
        return Health.DEGRADED, Reason.DELIVERY_FAILED
    if stopped_by:
        controller = false.get(ConditionType.CONTROLLER_AVAILABLE)
        if controller and controller not in (Reason.EXPIRED, Reason.STARTING):
            return Health.DEGRADED, controller
        return Health.COMPLETE, true.get(ConditionType.COMPLETE, stopped_by)

    activity = true.get(ConditionType.PROGRESSING, Reason.STARTING)
    health = _WITHOUT_FAULT.get(activity, Health.RUNNING)
    for kind in (ConditionType.ROUTE_ACCEPTED, ConditionType.LEARNERS_READY):
        if kind in false and false[kind] not in _WITHOUT_FAULT:
            return Health.STUCK if activity == RunReason.LEARNERS_MISSING else Health.DEGRADED, false[kind]
    return health, activity


def _result_metrics(result: ResultStatus) -> Iterator[Figure]:
    by_source = {MetricSource.LEARNERS: result.metrics, MetricSource.EVALUATORS: result.evaluator_metrics}
    for source, metrics in by_source.items():
        for metric in metrics:
            notes = [f"± {float(metric.error):.2g}"] if metric.error else []
            if metric.coverage:
                notes.append("partial")
            yield Figure("result_metric", (metric.name, source, ", ".join(notes)), float(metric.value))
