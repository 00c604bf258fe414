"""Decides what a controller is told about its learners' pods, so that it knows whom to wait for. Pure."""

from metisfl.api.pods import PodsReport
from metisfl.exits import ControllerExit, LearnerExit
from metisfl.spec import KIND
from metisfl.spec.status import ConditionStatus, ConditionType
from metisfl_operator import names
from metisfl_operator.reconcile import pods
from metisfl_operator.reconcile.component_problems import component_problems
from metisfl_operator.reconcile.conditions import find
from metisfl_operator.reconcile.evictions import evicted_for_their_usage
from metisfl_operator.reconcile.observe import read_status
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.reconcile.situation import Situation

_EXITS = {status.reason for status in (*LearnerExit, *ControllerExit)} - {Reason.CONTROLLER_UNREACHABLE}
_OWN_FAULTS = _EXITS | {Reason.OUT_OF_MEMORY, Reason.INIT_CONTAINER_FAILED, Reason.EVICTED}
_GROUP_FAULTS = _OWN_FAULTS | {Reason.GROUP_FAILED, Reason.FAILED}


def pods_report(situation: Situation) -> PodsReport:
    prefix = f"{situation.owner.name}-"
    failing = _failing_pods(situation)
    held_up = []
    for (kind, name), child in sorted(situation.observed.children.items()):
        progressing = find(read_status(child).conditions, ConditionType.PROGRESSING) if kind == KIND else None
        if progressing is None:
            continue
        is_stopped = progressing.status == ConditionStatus.FALSE
        if f"{names.controller_name(name)}-0" in failing or (is_stopped and progressing.reason in _GROUP_FAULTS):
            failing.add(name)
        elif is_stopped:
            held_up.append(name.removeprefix(prefix))

    pods_below = {pods.name_of(pod) for pod in situation.observed.pods_below}
    return PodsReport(
        failing=sorted(name.removeprefix(prefix) for name in failing - pods_below),
        held_up=held_up,
        reasons={
            problem.subject.removeprefix(f"{KIND} ").removeprefix(prefix): problem.reason.value
            for problem in component_problems(situation, names.LEARNER)
            if problem.reason is not Reason.LEARNER_LOST
        },
    )


def _failing_pods(situation: Situation) -> set[str]:
    """Return the names of the pods whose own process fails, including those behind aggregators.

    A pod stays in this set while it runs again. Otherwise, each restart would give the round a new deadline, and a
    learner that crashes in every training would never fail the run.
    """
    failing = evicted_for_their_usage(situation)
    for pod in (*situation.observed.pods_of(names.LEARNER), *situation.observed.pods_below):
        problem = pods.lost_node(pod, situation.now) or pods.pod_problem(pod)
        # One eviction says nothing about the learner.
        if problem is None or problem.reason is Reason.EVICTED:
            continue
        if problem.reason in _OWN_FAULTS:
            failing.add(problem.subject)
        else:
            failing.discard(problem.subject)
    return failing
