"""Problems of the pods and workloads of one component."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from metisfl.api import LearnerDocument
from metisfl_operator import names
from metisfl_operator.reconcile import pods
from metisfl_operator.reconcile.evictions import all_removals, recent_removals, repeated_evictions
from metisfl_operator.reconcile.family import group_problems
from metisfl_operator.reconcile.problem import Problem
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.reconcile.situation import Situation
from metisfl_operator.resources.metadata import Manifest

_TELLING_CHARACTERS = 40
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
    with_problems: set[str] = set()
    evicted = {problem.subject: problem for problem in repeated_evictions(situation)}
    for pod in observed.pods_of(component):
        learner = pods.learner_id(pod, owner.name)
        if (_group_of(pod) in evaluator_groups) != evaluators:
            continue
        problem = evicted.get(pods.name_of(pod))
        if problem is None and learner not in connected:
            problem = (
                pods.pod_problem(pod, observed.events_of(pod))
                or pods.not_scheduled(pod, situation.now)
                or pods.not_terminated(pod, situation.now)
            )
        if problem:
            with_problems.add(learner)
        problems.append(problem)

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
        if learner.message and not learner.connected and learner.id not in with_problems
    ]
    return [problem for problem in problems if problem]


def _workload_problems(
    situation: Situation, component: str, explained: set[str], *, evaluators: bool
) -> Iterator[Problem | None]:
    """Yield why StatefulSets cannot create pods, and the recent removals of their pods that are not `explained`."""
    observed = situation.observed
    evaluating = {group.name for group in situation.federation.spec.evaluator_groups}
    removed = {each.subject: each for each in recent_removals(situation) if each.subject not in explained}
    for (kind, name), child in observed.children.items():
        of_component = child["metadata"].get("labels", {}).get(names.LABEL_COMPONENT) == component
        if kind == "StatefulSet" and of_component and (_group_of(child) in evaluating) == evaluators:
            # Removals are looked up by the pod's name, because a removed pod often does not exist at the moment.
            for ordinal in range(child["spec"].get("replicas", 0)):
                yield removed.get(f"{name}-{ordinal}")
            yield pods.workload_rejection(child, observed.events_of(child))


def causes_of_failure(situation: Situation, known: str) -> list[Problem]:
    """Return the pod problems that may explain a failed run.

    They include those of pods that have since been replaced or have connected again. Problems that the message `known`
    already mentions are left out.
    """
    observed = situation.observed
    evaluator_groups = {group.name for group in situation.federation.spec.evaluator_groups}
    training_pods = [pod for pod in observed.pods_of(names.LEARNER) if _group_of(pod) not in evaluator_groups]
    current = [each for each in component_problems(situation, names.LEARNER) if each.reason is not Reason.LEARNER_LOST]
    earlier = filter(None, map(pods.pod_problem, [*training_pods, *observed.pods_below]))

    # The name of a pod is that of its StatefulSet, a hyphen and an ordinal.
    evaluator_sets = {names.learners_name(situation.owner.name, group) for group in evaluator_groups}
    reported = {(each.subject, each.reason) for each in current}
    removed = [
        each
        for each in all_removals(situation)
        if each.subject.rpartition("-")[0] not in evaluator_sets and (each.subject, each.reason) not in reported
    ]

    causes: list[Problem] = []
    for problem in (*current, *removed, *earlier):
        is_known = problem.words[-_TELLING_CHARACTERS:] in known
        if not is_known and not any(problem.message in each.message for each in causes):
            causes.append(problem)
    return causes


def _group_of(manifest: Manifest) -> str:
    group: str = manifest["metadata"].get("labels", {}).get(names.LABEL_GROUP, "")
    return group


def first(problems: list[Problem]) -> Problem | None:
    """Return the problem to report, which is the first one, or None if there is none.

    One is enough, because all pods of a group usually have the same problem.
    """
    return problems[0] if problems else None
