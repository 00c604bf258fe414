"""Finds out why a pod does not work, from its status, its events and its last output."""

import json
import re
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from datetime import datetime, timedelta

from metisfl.exits import ControllerExit, LearnerExit
from metisfl.text import listed, shortened
from metisfl_operator.names import AGGREGATOR, LABEL_COMPONENT, LEARNER
from metisfl_operator.reconcile.problem import Problem
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.resources.metadata import Manifest

# Any other reason for which a container waits is an error.
_USUAL_WAITS = (None, "ContainerCreating", "PodInitializing", "CrashLoopBackOff", "ContainerStatusUnknown")
# After a node has restarted, it reports an exit code for the containers that it no longer finds.
_ENDED_WITH_NODE = ("Unknown", "ContainerStatusUnknown")
_IMAGE_ERRORS = re.compile("Image|RegistryUnavailable|SignatureValidationFailed")
# Events that explain why a container has not been created.
_SETUP_EVENTS = {
    "FailedMount": Reason.VOLUME_UNAVAILABLE,
    "FailedAttachVolume": Reason.VOLUME_UNAVAILABLE,
    "FailedCreatePodSandBox": Reason.SANDBOX_FAILED,
    "NetworkNotReady": Reason.SANDBOX_FAILED,
}
# The scheduler reports problems with claims only in its message, which does not name a claim that is not bound.
_MISSING_CLAIM = re.compile(r'persistentvolumeclaim "([^"]+)" not found')
_UNUSABLE_CLAIM = re.compile(r'persistentvolumeclaim "')
_UNBOUND_CLAIM = re.compile("unbound immediate PersistentVolumeClaims|didn't find available persistent volumes")
_REJECTION_EVENTS = {"FailedCreate"}
_SETUP_PATIENCE = timedelta(seconds=10)
"""How long setting up a pod must fail before it is reported. On a busy node, the first attempt often fails."""
_SCHEDULER_PATIENCE = timedelta(seconds=30)
_LOST_AFTER = timedelta(seconds=60)
"""If a pod exists for this long after its grace period, its node may never report again."""
_MAX_MESSAGE_CHARACTERS = 600


def summary(problems: Iterable[Problem], most: int) -> list[str]:
    """One line for each problem, however many pods have it, and at most `most` lines."""
    subjects: dict[str, list[str]] = {}
    for problem in problems:
        subjects.setdefault(problem.words, []).append(problem.subject)
    lines = [f"{listed(names, 1)}: {words}" for words, names in subjects.items()]
    return shortened(lines, most, " causes")


def ready(pod: Manifest) -> bool:
    return _condition(pod, "Ready").get("status") == "True" and "deletionTimestamp" not in pod["metadata"]


def is_silent(pod: Manifest) -> bool:
    """Whether a pod does not run and its status does not explain why, so that its events are needed."""
    return not ready(pod) and not runs(pod) and pod_problem(pod) is None


def name_of(pod: Manifest) -> str:
    name: str = pod["metadata"]["name"]
    return name


def pod_problem(pod: Manifest, events: Iterable[Manifest] = ()) -> Problem | None:
    """Return why a pod does not work, or None if it works or is starting.

    A container that has crashed is still reported after it has restarted, so callers leave out pods that they know to
    work. `events` are the events about this pod.
    """
    if "deletionTimestamp" in pod["metadata"]:
        return None
    if problem := _node_problem(pod):
        return problem

    scheduled = _condition(pod, "PodScheduled")
    if scheduled.get("reason") == "SchedulerError":
        return _problem_of(pod, Reason.UNSCHEDULABLE, scheduled.get("message", "the scheduler has failed"))
    if scheduled.get("status") == "False" and scheduled.get("reason") == "Unschedulable":
        return _scheduling_problem(pod, scheduled.get("message", "not scheduled yet"))

    for status in pod.get("status", {}).get("initContainerStatuses", []):
        if problem := _container_status_problem(pod, status, Reason.INIT_CONTAINER_FAILED):
            return replace(problem, words=f"init container {status.get('name')}: {problem.words}")
    for status in pod.get("status", {}).get("containerStatuses", []):
        problem = _container_status_problem(pod, status)
        if problem:
            return problem
    if not runs(pod) and not runs(pod, "initContainerStatuses"):
        return _setup_problem(pod, [event for event in events if event.get("reason") in _SETUP_EVENTS])
    return None


def lost_node(pod: Manifest, now: datetime) -> Problem | None:
    """Return a problem if a pod's node is lost, also after the pod's eviction. Its other problems are then outdated."""
    lost_at = node_lost_at(pod, now)
    if lost_at is None:
        return None
    words = f"node {pod['spec'].get('nodeName')} is lost (noticed at {lost_at:%Y-%m-%d %H:%M} UTC)"
    return _problem_of(pod, Reason.NODE_LOST, words)


def node_lost_at(pod: Manifest, now: datetime) -> datetime | None:
    """Return when Kubernetes noticed that a pod's node is lost, or None if nothing shows that it is.

    Only the pod is read, because an operator for some namespaces may not read nodes. The node controller marks a pod as
    not ready, but cannot update the containers' conditions. A pod that was not ready before shows nothing until its
    eviction.
    """
    readiness = _condition(pod, "Ready")
    is_marked = readiness.get("status") == "False" and not readiness.get("message")
    if is_marked and _condition(pod, "ContainersReady").get("status") == "True":
        return _changed_at(readiness, pod)
    disruption = _condition(pod, "DisruptionTarget")
    # Other taints evict pods too, but their nodes end them in time.
    is_evicted = disruption.get("reason") == "DeletionByTaintManager" and not pod["metadata"].get("finalizers")
    if is_evicted and _is_overdue(pod, now):
        return _changed_at(disruption, pod)
    return None


def _is_overdue(pod: Manifest, now: datetime) -> bool:
    deleted_by = pod["metadata"].get("deletionTimestamp")
    return deleted_by is not None and now > datetime.fromisoformat(deleted_by) + _LOST_AFTER


def _changed_at(condition: Manifest, pod: Manifest) -> datetime:
    return datetime.fromisoformat(condition.get("lastTransitionTime") or pod["metadata"]["creationTimestamp"])


def not_scheduled(pod: Manifest, now: datetime) -> Problem | None:
    """Return a problem if a pod has waited too long for a scheduling gate, or for a scheduler to consider it.

    Kubernetes reports no error for that.
    """
    spec = pod.get("spec", {})
    meta = pod["metadata"]
    if spec.get("nodeName") or "deletionTimestamp" in meta or "creationTimestamp" not in meta:
        return None
    if now - datetime.fromisoformat(meta["creationTimestamp"]) < _SCHEDULER_PATIENCE:
        return None
    gates = [gate["name"] for gate in spec.get("schedulingGates", ())]
    if gates:
        return _problem_of(pod, Reason.NOT_SCHEDULED, f"waits for the scheduling gate {', '.join(gates)}")
    if _condition(pod, "PodScheduled").get("status") == "True":
        return None
    scheduler = spec.get("schedulerName", "default-scheduler")
    words = f"the scheduler {scheduler} has not looked at it; does it run?"
    # The scheduler ignores a pod until its claims exist, and writes nothing into its status.
    if claims := spec.get("resourceClaims"):
        words += f" Does the namespace have {' and '.join(map(_source_of, claims))}?"
    return _problem_of(pod, Reason.NOT_SCHEDULED, words)


def _source_of(claim: Manifest) -> str:
    """Return the kind and the name of the object that one of a pod's resourceClaims needs."""
    if template := claim.get("resourceClaimTemplateName"):
        return f"the ResourceClaimTemplate {template}"
    return f"the ResourceClaim {claim.get('resourceClaimName')}"


def not_terminated(pod: Manifest, now: datetime) -> Problem | None:
    """Return a problem if a deleted pod still exists a minute after its grace period.

    Its StatefulSet waits for it, and reports no error.
    """
    if not _is_overdue(pod, now):
        return None
    if finalizers := pod["metadata"].get("finalizers"):
        return _problem_of(pod, Reason.NOT_TERMINATED, f"its deletion waits for {', '.join(finalizers)}")
    return _problem_of(pod, Reason.NOT_TERMINATED, f"node {pod.get('spec', {}).get('nodeName')} does not end it")


def workload_rejection(workload: Manifest, events: Iterable[Manifest]) -> Problem | None:
    """Why a StatefulSet cannot create pods, according to its events."""
    latest = max((event for event in events if event.get("reason") in _REJECTION_EVENTS), key=last_seen, default=None)
    return None if latest is None else _problem_of(workload, Reason.PODS_REJECTED, latest.get("message", ""))


def learner_id(pod: Manifest, federation: str) -> str:
    """`<group>-<ordinal>`, the learner's id in the controller."""
    return name_of(pod).removeprefix(f"{federation}-")


def _node_problem(pod: Manifest) -> Problem | None:
    """Return a problem that the node causes, such as an eviction, or None.

    It takes precedence, because the states of the pod's containers are then missing or out of date.
    """
    reason = pod.get("status", {}).get("reason", "")
    message = pod.get("status", {}).get("message", "")
    if reason == "Evicted":
        return _problem_of(pod, Reason.EVICTED, f"evicted: {message}")
    if reason and reason != "NodeLost":
        return _problem_of(pod, Reason.REJECTED_BY_NODE, f"{reason}: {message}")
    readiness = _condition(pod, "Ready")
    if readiness.get("status") == "False" and _condition(pod, "ContainersReady").get("status") == "True":
        return _problem_of(pod, Reason.POD_NOT_READY, readiness.get("message") or "its node does not report")
    return None


def _scheduling_problem(pod: Manifest, message: str) -> Problem:
    """Return the problem of a pod that the scheduler cannot place. `message` is the scheduler's."""
    if missing := _MISSING_CLAIM.search(message):
        return _problem_of(pod, Reason.VOLUME_UNAVAILABLE, f"the volume claim {missing[1]} does not exist")
    if _UNBOUND_CLAIM.search(message):
        volumes = pod.get("spec", {}).get("volumes", [])
        claims = [
            volume["persistentVolumeClaim"]["claimName"] for volume in volumes if "persistentVolumeClaim" in volume
        ]
        words = f"the volume claim {' or '.join(claims)} is not bound to a volume: {message}"
        return _problem_of(pod, Reason.VOLUME_UNAVAILABLE, words)
    reason = Reason.VOLUME_UNAVAILABLE if _UNUSABLE_CLAIM.search(message) else Reason.UNSCHEDULABLE
    return _problem_of(pod, reason, message)


def _container_status_problem(pod: Manifest, status: Manifest, exit_reason: Reason | None = None) -> Problem | None:
    """Return a container's problem, or None.

    `exit_reason` is the reason to report if the container has failed. It is given for containers that do not use
    MetisFL's exit codes.
    """
    waiting = status.get("state", {}).get("waiting", {})
    if waiting.get("reason") not in _USUAL_WAITS:
        words = waiting.get("message") or waiting["reason"]
        wait_reason = (
            Reason.IMAGE_PULL_FAILED if _IMAGE_ERRORS.search(waiting["reason"]) else Reason.CONTAINER_CONFIG_INVALID
        )
        return _problem_of(pod, wait_reason, f"image {status.get('image', '')}: {words}")

    termination = status.get("state", {}).get("terminated") or status.get("lastState", {}).get("terminated")
    if not termination or termination.get("exitCode") == 0 or termination.get("reason") in _ENDED_WITH_NODE:
        return None
    code = int(termination.get("exitCode", 1))
    words = _last_output(termination.get("message") or "")
    if termination.get("reason") == "OOMKilled":
        return _problem_of(pod, Reason.OUT_OF_MEMORY, "killed for using more memory than its limit allows")
    if termination.get("reason") in ("ContainerCannotRun", "StartError"):
        return _problem_of(pod, Reason.CONTAINER_CONFIG_INVALID, words)
    reason = exit_reason or _exit_reason(pod, status, code)
    return _problem_of(pod, reason, f"exit code {code}: {words or 'no message'}")


def _last_output(log: str) -> str:
    """The end of a container's log. If the log is JSON, the message of its last line."""
    words = log.strip()
    with suppress(ValueError, KeyError, TypeError):
        return str(json.loads(words.rpartition("\n")[2])["message"])
    return words


def _setup_problem(pod: Manifest, failures: list[Manifest]) -> Problem | None:
    """Return a problem with the latest message if setting up the pod has failed for at least `_SETUP_PATIENCE`.

    Measured between the first and the last failure, because after the last one the pod may be pulling its image, which
    can take long.
    """
    if not failures:
        return None
    latest = max(failures, key=last_seen)
    if last_seen(latest) - min(map(_first_seen, failures)) < _SETUP_PATIENCE:
        return None
    return _problem_of(pod, _SETUP_EVENTS[latest["reason"]], latest.get("message", ""))


def _first_seen(event: Manifest) -> datetime:
    """Return when an event first occurred.

    The older Events API sets `firstTimestamp`, and the newer one `eventTime`.
    """
    stamp = event.get("firstTimestamp") or event.get("eventTime") or event["metadata"]["creationTimestamp"]
    return datetime.fromisoformat(stamp)


def last_seen(event: Manifest) -> datetime:
    last = (event.get("series") or {}).get("lastObservedTime") or event.get("lastTimestamp")
    return datetime.fromisoformat(last) if last else _first_seen(event)


def runs(pod: Manifest, containers: str = "containerStatuses") -> bool:
    """Return whether any of the pod's containers is running. `containers` names the list in its status to check."""
    return any("running" in status.get("state", {}) for status in pod.get("status", {}).get(containers, []))


def _exit_reason(pod: Manifest, container: Manifest, code: int) -> Reason:
    """Return the reason that a learner's or a controller's exit code stands for."""
    # An aggregator is a learner process in the pod of its group's controller.
    component = pod["metadata"].get("labels", {}).get(LABEL_COMPONENT)
    statuses = LearnerExit if component == LEARNER or container.get("name") == AGGREGATOR else ControllerExit
    return Reason(statuses(code).reason)


def _problem_of(of: Manifest, reason: Reason, words: str) -> Problem:
    """Return a problem of the object `of`, with `words` on one line and shortened to their end."""
    text = re.sub(r"\s+", " ", words).strip()
    # The end of a stack trace has the error, and its start only shows where the program began.
    text = text if len(text) <= _MAX_MESSAGE_CHARACTERS else f"…{text[-_MAX_MESSAGE_CHARACTERS:]}"
    return Problem(reason, of["metadata"]["name"], text)


def _condition(pod: Manifest, kind: str) -> Manifest:
    conditions: list[Manifest] = pod.get("status", {}).get("conditions", [])
    return next((condition for condition in conditions if condition.get("type") == kind), {})
