"""Problems of the pods and workloads of one component."""

from collections.abc import Iterator, Sequence

from metisfl.api import LearnerDocument
from metisfl_operator import names
from metisfl_operator.reconcile import pods
from metisfl_operator.reconcile.evictions import all_removals, recent_removals, repeated_evictions
from metisfl_operator.reconcile.family import group_problems
from metisfl_operator.reconcile.lost_nodes import with_outlook
from metisfl_operator.reconcile.problem import Problem
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.reconcile.situation import Situation
from metisfl_operator.resources.metadata import Manifest

_IDENTIFYING_CHARACTERS = 40
"""The number of characters at the end of a container's output that identify its error."""


def component_problems(situation: Situation, component: str, *, evaluators: bool = False) -> list[Problem]:
    """Return the problems of a component's pods and StatefulSets.

    With `evaluators`, only evaluator groups are checked, and otherwise only the other groups. If the federation has
    only evaluators, they are checked in both cases. A connected learner is only reported if it is evicted repeatedly.
    """
    evaluators = evaluators or (component == names.LEARNER and situation.federation.spec.evaluates_only)
    observed = situation.observed
    owner = situation.owner
    document = situation.document
    learners: Sequence[LearnerDocument] = ()
    if document is not None and component == names.LEARNER:
        learners = document.evaluators if evaluators else document.learners
    connected = {learner.id for learner in learners if learner.connected}
    evaluator_groups = {group.name for group in situation.federation.spec.evaluator_groups}

    # Find the problems of each pod.
    problems: list[Problem | None] = []
    learners_with_problems: set[str] = set()
    evictions_by_pod = {problem.subject: problem for problem in repeated_evictions(situation)}
    for pod in observed.pods_of(component):
        learner = pods.learner_id(pod, owner.name)
        is_evaluator = _group_of(pod) in evaluator_groups
        if is_evaluator != evaluators:
            continue
        problem = None if learner in connected else pods.lost_node(pod, situation.now)
        problem = problem or evictions_by_pod.get(pods.name_of(pod))
        if problem is None and learner not in connected:
            problem = (
                pods.pod_problem(pod, observed.events_of(pod))
                or pods.not_scheduled(pod, situation.now)
                or pods.not_terminated(pod, situation.now)
            )
        if problem:
            learners_with_problems.add(learner)
            problems.append(with_outlook(problem, pod, situation))

    # Add the problems of StatefulSets and groups.
    explained = {problem.subject for problem in problems if problem}
    explained |= {pods.name_of(pod) for pod in observed.pods if pods.runs(pod)}
    problems.extend(_workload_problems(situation, component, explained, evaluators=evaluators))
    if component == names.LEARNER and not evaluators:
        problems += group_problems(observed)

    # Add the learners that the controller has lost although their pods show no problem.
    problems += [
        Problem(Reason.LEARNER_LOST, learner.id, learner.message)
        for learner in learners
        if learner.message and not learner.connected and learner.id not in learners_with_problems
    ]
    return [problem for problem in problems if problem]


def _workload_problems(
    situation: Situation, component: str, explained: set[str], *, evaluators: bool
) -> Iterator[Problem | None]:
    """Yield the problems of a component's StatefulSets: pods that were recently removed, or cannot be created.

    Pods whose names are in `explained` are skipped. The result also contains None values, which callers ignore.
    """
    observed = situation.observed
    evaluator_groups = {group.name for group in situation.federation.spec.evaluator_groups}
    removals_by_pod = {
        removal.subject: removal for removal in recent_removals(situation) if removal.subject not in explained
    }
    for (kind, name), child in observed.children.items():
        is_in_component = child["metadata"].get("labels", {}).get(names.LABEL_COMPONENT) == component
        if kind == "StatefulSet" and is_in_component and (_group_of(child) in evaluator_groups) == evaluators:
            # Removals are looked up by the pod's name, because a removed pod often does not exist at the moment.
            for ordinal in range(child["spec"].get("replicas", 0)):
                yield removals_by_pod.get(f"{name}-{ordinal}")
            yield pods.workload_rejection(child, observed.events_of(child))


def causes_of_failure(situation: Situation, known: str) -> list[Problem]:
    """Return the pod problems that may explain a failed run.

    They include those of pods that have since been replaced or have connected again. Problems that the message `known`
    already mentions are left out.
    """
    observed = situation.observed
    evaluator_groups = {group.name for group in situation.federation.spec.evaluator_groups}
    training_pods = [pod for pod in observed.pods_of(names.LEARNER) if _group_of(pod) not in evaluator_groups]
    learner_problems = component_problems(situation, names.LEARNER)
    current_problems = [problem for problem in learner_problems if problem.reason is not Reason.LEARNER_LOST]
    earlier_problems = filter(None, map(pods.pod_problem, [*training_pods, *observed.pods_below]))

    # The name of a pod is that of its StatefulSet, a hyphen and an ordinal.
    evaluator_sets = {names.learners_name(situation.owner.name, group) for group in evaluator_groups}
    reported = {(problem.subject, problem.reason) for problem in current_problems}
    removals = []
    for removal in all_removals(situation):
        stateful_set = removal.subject.rpartition("-")[0]
        if stateful_set not in evaluator_sets and (removal.subject, removal.reason) not in reported:
            removals.append(removal)

    causes: list[Problem] = []
    for problem in (*current_problems, *removals, *earlier_problems):
        is_known = problem.words[-_IDENTIFYING_CHARACTERS:] in known
        if not is_known and not any(problem.message in cause.message for cause in causes):
            causes.append(problem)
    return causes


def _group_of(manifest: Manifest) -> str:
    group: str = manifest["metadata"].get("labels", {}).get(names.LABEL_GROUP, "")
    return group


def first(problems: list[Problem]) -> Problem | None:
    """Return the problem to report, or None if there is none.

    One is enough, because all pods of a group usually have the same problem. A lost node may cause the others.
    """
    return min(problems, key=lambda problem: problem.reason is not Reason.NODE_LOST, default=None)
