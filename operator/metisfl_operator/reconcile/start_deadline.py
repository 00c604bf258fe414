"""Fails a federation that has not reached its first round within spec.startDeadlineSeconds. Pure.

The operator decides this, because the controller's own pod may be the one that does not start. The times and the
failure are kept in the conditions. If the status is lost, the federation gets the whole time again.
"""

from dataclasses import replace
from datetime import timedelta

from metisfl.spec.status import MAX_MESSAGE_LENGTH, ConditionStatus, ConditionType, FederationStatus
from metisfl_operator.reconcile.ending import Ending, without_ending
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.reconcile.situation import Situation

_STOPS = (ConditionType.SUSPENDED, ConditionType.QUEUED, ConditionType.COMPLETE, ConditionType.FAILED)


def has_passed(status: FederationStatus) -> bool:
    ending = Ending.of(None, status)
    return ending is not None and ending.reason == Reason.START_DEADLINE_EXCEEDED


def check_start_deadline(situation: Situation, *, controller_is_busy: bool) -> Situation:
    """If the start deadline has passed, mark the last status as failed and ignore the controller's report."""
    if situation.loss is not None:
        return situation
    # A controller that is only busy may have begun its first round while the operator was away.
    status = situation.previous if controller_is_busy else _checked(situation)
    if not has_passed(status):
        return situation
    return replace(situation, previous=status, observed=situation.observed.without_controller())


def _checked(situation: Situation) -> FederationStatus:
    """Return the last status, marked as failed if the start deadline has just passed, and unchanged otherwise."""
    status = situation.previous
    document = situation.document
    seconds = situation.federation.spec.start_deadline_seconds
    by_type = {condition.type: condition for condition in status.conditions}
    clock_stoppers = [by_type[kind] for kind in _STOPS if kind in by_type]
    has_started = status.start_time or (document and (document.start_time or document.state.final))
    deadline_applies = not has_started and not situation.federation.spec.suspend and ConditionType.FAILED in by_type
    if seconds is None or not deadline_applies:
        return status

    # The deadline does not run while one of these conditions is true, and counts from their latest change.
    if any(condition.status == ConditionStatus.TRUE for condition in clock_stoppers):
        return status
    counted_from = max(condition.last_transition_time for condition in clock_stoppers)
    if situation.now < counted_from + timedelta(seconds=seconds):
        return status

    causes = (by_type[kind].message for kind in (ConditionType.PROGRESSING, ConditionType.LEARNERS_READY))
    message = f"The first round has not begun within {seconds} seconds: {'; '.join(dict.fromkeys(causes))}"
    now = situation.now.replace(microsecond=0)
    failed = {
        "status": ConditionStatus.TRUE,
        "reason": Reason.START_DEADLINE_EXCEEDED.value,
        "message": message[:MAX_MESSAGE_LENGTH],
        "last_transition_time": now,
    }
    outcomes = [
        by_type[ConditionType.COMPLETE].model_copy(
            update={"reason": Reason.FAILED.value, "message": "The run has failed"}
        ),
        by_type[ConditionType.FAILED].model_copy(update=failed),
    ]
    return status.model_copy(
        update={"conditions": [*without_ending(status).conditions, *outcomes], "completion_time": now}
    )
