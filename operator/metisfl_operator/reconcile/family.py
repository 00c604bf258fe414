"""Connects a federation with the federations behind its aggregators: groups follow their parent, and the parent reports
their problems. Pure."""

from dataclasses import replace

from metisfl.api import FederationState
from metisfl.api.reasons import RunReason
from metisfl.spec import KIND
from metisfl.spec.status import Condition, ConditionStatus, ConditionType, FederationStatus
from metisfl.text import with_reason
from metisfl_operator.reconcile.ending import OUTCOMES, Ending, without_ending
from metisfl_operator.reconcile.observe import Observed, read_status
from metisfl_operator.reconcile.problem import Problem
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.reconcile.situation import Situation

_NO_PROBLEM = {Reason.STARTING, Reason.SCALED_DOWN, Reason.SUSPENDED, Reason.EXPIRED, Reason.COMPLETED, Reason.FAILED}
_PROBLEMS = frozenset(Reason) - _NO_PROBLEM
_INFORMATIVE_CONDITIONS = (ConditionType.PROGRESSING, ConditionType.CONTROLLER_AVAILABLE, ConditionType.LEARNERS_READY)


def follow_parent(situation: Situation) -> Situation:
    """Give a group, which is a Federation behind an aggregator, the round and the end of its parent.

    The aggregator also passes the parent's end on, but only if it is running and its group is ready.
    """
    federation = situation.federation
    previous = situation.previous
    parent = situation.observed.parent
    if parent is None or federation.spec.parent is None or situation.loss is not None:
        return situation

    # Show the parent's round. The group's controller counts model versions, and makes two in each of the parent's
    # rounds.
    document = situation.document and situation.document.model_copy(update={"current_round": parent.current_round or 0})
    parent_ending = Ending.of(None, parent)
    if parent_ending is None or parent_ending.is_before(situation.rollout.edition.continue_before):
        return replace(situation, observed=replace(situation.observed, document=document))

    # The parent has ended, so the group's document ends too.
    message = f"its parent {federation.spec.parent.federation} has ended: {parent_ending.reason}"
    if document is not None and not document.state.final:
        state = FederationState.COMPLETE if parent_ending.complete else FederationState.FAILED
        ended = {
            "state": state,
            "reason": RunReason.PARENT_ENDED,
            "message": message,
            "completion_time": parent_ending.time,
        }
        document = document.model_copy(update=ended)

    # A group that has ended by itself keeps its conditions. Any other inherits those of its parent.
    own_ending = Ending.of(None, previous)
    outcomes = _outcomes(previous)
    if own_ending is None:
        outcomes = [_inherited(condition, message) for condition in _outcomes(parent)]
    # Editing a group's spec never continues its run, so its end also applies to its current generation.
    current_outcomes = [
        outcome.model_copy(update={"observed_generation": federation.metadata.generation or 0}) for outcome in outcomes
    ]
    status = {
        "conditions": [*without_ending(previous).conditions, *current_outcomes],
        "completion_time": (own_ending or parent_ending).time,
    }
    observed = replace(situation.observed, document=document)
    return replace(situation, observed=observed, previous=previous.model_copy(update=status))


def group_problems(observed: Observed) -> list[Problem]:
    """The most informative problem of each group that has one."""
    groups = {name: read_status(child) for (kind, name), child in sorted(observed.children.items()) if kind == KIND}
    problems = [_group_problem(name, status) for name, status in groups.items()]
    return [problem for problem in problems if problem]


def _group_problem(name: str, status: FederationStatus) -> Problem | None:
    """Return the failure of a group's Federation, or else the first problem in its conditions, or None."""
    conditions = {condition.type: condition for condition in status.conditions}
    failed = conditions.get(ConditionType.FAILED)
    if failed and failed.status == ConditionStatus.TRUE and failed.reason != RunReason.PARENT_ENDED:
        return Problem(Reason.GROUP_FAILED, f"Federation {name}", with_reason(failed.reason, failed.message))
    for condition in filter(None, map(conditions.get, _INFORMATIVE_CONDITIONS)):
        if condition.status == ConditionStatus.FALSE and condition.reason in _PROBLEMS:
            return Problem(Reason(condition.reason), f"Federation {name}", condition.message)
    return None


def _outcomes(status: FederationStatus) -> list[Condition]:
    return [condition for condition in status.conditions if condition.type in OUTCOMES]


def _inherited(condition: Condition, message: str) -> Condition:
    """Return a parent's condition Complete or Failed for its group. If it is true, it gets the reason ParentEnded."""
    if condition.status != ConditionStatus.TRUE:
        return condition
    return condition.model_copy(update={"reason": RunReason.PARENT_ENDED.value, "message": message})
