"""Explains why a federation does not run, from what the API server and the controller report. Pure."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from metisfl.api import FederationDocument, LearnerDocument
from metisfl.api.warnings import WarningReason
from metisfl.display.work import work_text
from metisfl.exits import POLICY_REFUSAL, UNUSABLE_DATA
from metisfl.faults import next_step
from metisfl.text import shortened, with_reason
from metisfl_driver.cluster import operator_state
from metisfl_driver.cluster.formatting import condition, details, faults, holds, other_manager, since, state_loss

Json = Mapping[str, Any]

_SHOWN_EVENTS = 10
_SHOWN_LEARNERS = 20

_SITE_PROBLEMS = {POLICY_REFUSAL: "RefusedByPolicy", f"{UNUSABLE_DATA}: ": "DataUnusable"}
"""The reason to give advice for, by the words with which a learner reports a problem of its site."""
_MISTAKEN_REASONS = (
    "LearnersFailed",
    "LearnerCodeFailed",
    "LearnerLost",
    "LearnersMissing",
    "QuorumNotReached",
    "Crashed",
)
"""Reasons whose advice does not help with a problem of a site."""
_ABSENT_SITES = ("SitesAway", "WaitingForSites")
"""Reasons whose advice does not help while the controller admits no site."""
_REMOVALS = {": evicted ": "Evicted", ": rejected by a node ": "RejectedByNode"}
"""The reason to give advice for, by the words with which a message says that a pod was removed from its node."""

# What to do, by the reason of a condition. NAME and NS stand for the federation's name and namespace.
ADVICE: Mapping[str, str] = {
    "InvalidSpec": "correct the spec as the message says: kubectl edit mfed NAME -n NS",
    "NameConflict": "create the federation under another name, or do what the message says; deleting a volume claim or "
    "a Secret destroys its data",
    "UpgradeNeeded": "take the step in the message, and see docs/operations/upgrading.md",
    "NewerReleaseNeeded": "upgrade the operator again, and see docs/operations/upgrading.md",
    "WaitingForCleanup": "wait until the objects of the deleted federation of this name are gone",
    "ApplyRejected": "correct the field that the message names, or request a larger quota",
    "PlanUnreadable": "restore the volume claim's annotation from a backup: a new plan would reassign the data",
    "NoPartitionLeft": "give the new learners a group with its own volume or data, or remove them",
    "Unschedulable": "add nodes, or relax resources, resourceClaims, nodeSelector, affinity and tolerations",
    "NotScheduled": "check schedulerName and resourceClaims, or ask whoever manages the scheduler or the gate that the "
    "message names",
    "Evicted": "raise the request and the limit of the resource that the message names, such as ephemeral-storage; "
    "if the pod was preempted, set priorityClassName",
    "RejectedByNode": "correct what the message names, or ask whoever manages the node and its device plugins",
    "NodeLost": "unless the pod is being replaced, bring the node back, or make sure that it is off and release its "
    "pods: docs/operations/alerts.md#a-node-is-lost",
    "PodNotReady": "check the node or the readiness gate that the message names",
    "NotTerminated": "check the node or the finalizer that the message names; if the node is gone for good, delete it",
    "SandboxFailed": "check runtimeClassName, or ask whoever manages the network of the pod's node",
    "Queued": "wait for quota, or correct what the message names; see: kubectl get localqueues,workloads -n NS",
    "QueueUnusable": "correct what the message names, or ask whoever manages Kueue; see docs/operations/queues.md",
    "LabelIgnored": "correct or remove the label that the message names; see docs/operations/queues.md",
    "SitesAway": "ask the site to resume or to start its learner again; it needs no new bundle",
    "RestoreNotConfirmed": "the sites wait for you: set security.revoked and security.confirmedRestore as the warning "
    "says: kubectl edit mfed NAME -n NS",
    "StartDeadlineExceeded": "fix what the message names, or raise spec.startDeadlineSeconds",
    "VolumeUnavailable": "check that the volumes, ConfigMaps and Secrets in the spec exist: kubectl get pvc,cm -n NS; "
    "metisfl data put --create makes a claim for data, and metisfl submit the code's ConfigMap; if a claim is not "
    "bound, see why: kubectl describe pvc -n NS",
    "PodsRejected": "the message names what rejects the pods: a quota, a Pod Security level or an admission webhook; "
    "for a quota, set spec.controller.resources and each learner group's resources, which metisfl-project also gets",
    "ImagePullFailed": "check the image name and imagePullSecrets, and that nodes can reach the registry",
    "ContainerConfigInvalid": "correct the environment variable, volume or user that the message names",
    "InitContainerFailed": "read its log: metisfl logs NAME -n NS --learner LEARNER",
    "InitialModelUnavailable": "wait for the earlier federation's controller, or do what the message says",
    "GroupFailed": "describe the Federation that the message names",
    "OutOfMemory": "raise the memory limit in resources, or lower spec.controller.memoryBudget or the batch size",
    "Crashed": "read the end of its log: metisfl logs NAME -n NS --previous",
    "SettingsInvalid": "read the end of its log: metisfl logs NAME -n NS --previous",
    "StateUnusable": "the message says what is wrong with the controller's volume",
    "StateLost": "restore an archive, or retry, as the message says; see docs/operations/changes.md",
    "EntrypointInvalid": "correct spec.learner.entrypoint, the learner image, or the ConfigMap of learner.sourceRef",
    "FaultFound": "repair or accept what the learner's log names: metisfl logs NAME -n NS --learner LEARNER",
    "DataUnusable": "the learner's log names the file: metisfl logs NAME -n NS --learner LEARNER; check its path and "
    "the group's volumeMounts, or copy it to the volume with metisfl data put",
    "LearnerCodeFailed": "the learner's own code failed; read its log: metisfl logs NAME -n NS --learner LEARNER",
    "RefusedByPolicy": "the message names the field of the site's policy: change the federation, or ask the site",
    "LearnerRefused": "the message gives the reason: a different model, an unsupported release, or a certificate",
    "ControllerUnreachable": "check the network between learners and controller; for NetworkPolicies, see "
    "docs/operations/cluster.md#namespaces-that-deny-all-traffic",
    "LearnerUnresponsive": "the learner's own code hangs; its log shows where: "
    "metisfl logs NAME -n NS --learner LEARNER --previous",
    "LearnerLost": "check its node, whose loss Kubernetes notices after about a minute, and read its log: "
    "metisfl logs NAME -n NS --learner LEARNER",
    "WaitingForSites": "give each site its bundle: metisfl bundle NAME -n NS --group GROUP",
    "WaitingForGateway": "if this lasts, check spec.controller.expose.gateway, and that the Gateway's controller runs "
    "and supports TLSRoutes: kubectl get gateways -A",
    "RouteRefused": "correct spec.controller.expose.gateway, or the Gateway's listener: it needs TLS passthrough, no "
    "hostname that excludes the route's, and allowedRoutes for namespace NS; see docs/operations/sites.md",
    "TlsDisabled": "set spec.security.tls.mode to Auto, unless the network encrypts and only lets learners through",
    "CertificatesMissing": "create the Secret that the message names; for cert-manager, see: kubectl describe "
    "certificate -n NS",
    "ModelKeyMissing": "create the Secret as the message says",
    "CertificatesUnusable": "restore the Secret that the message names; if you replace it, sites need new bundles",
    "NoAnswer": "read the controller's log: metisfl logs NAME -n NS; if it serves, a NetworkPolicy may keep the "
    "operator from its port 8080: kubectl get networkpolicies -n NS",
    "DeliveryFailed": "check spec.output.url and the Secret of spec.output.secretRef; training continues",
    "LearnersMissing": "wait, or lower spec.selection.minLearners",
    "LearnersFailed": "fix the learners' code: the message contains the exception",
    "QuorumNotReached": "fix what the message says about the missing learners; if they were only slow, raise or "
    "remove roundDeadlineSeconds, or lower quorumPercent",
}


@dataclass(frozen=True)
class ClusterFindings:
    """What was read from the cluster about one federation. `unread` lists what the user may not read."""

    federation: Json
    pods: Sequence[Json] = ()
    events: Sequence[Json] = ()
    document: FederationDocument | None = None
    unread: Sequence[str] = field(default_factory=tuple)
    groups: Sequence[Json] = ()
    """The federations behind its aggregators."""
    operators: Sequence[Json] | None = None
    """The operator's Deployments; None if they are not known."""


def diagnosis(found: ClusterFindings, now: datetime) -> list[str]:
    """Return the lines of `metisfl describe`: the state, the problems, what to do, and the details behind them."""
    lines = operator_state.staleness(found.federation, found.operators, found.document, now)
    lines += [*details(found.federation), ""]
    groups = _relevant_groups(found)
    if problems := _all_problems(found, groups):
        lines += ["What is wrong:", *_indented(problems), ""]
    advice = [line for findings in (found, *groups) for line in _advice(findings)]
    if operator_state.is_absent(found.operators):
        advice = [*operator_state.advice(found.operators), *advice]
    if advice:
        lines += ["What to do:", *_indented(dict.fromkeys(advice)), ""]

    lines += ["Conditions:", *_condition_lines(found.federation), ""]
    lines += ["Pods:", *(_pod_lines(found.pods, now) or ["  none"])]
    if found.document is not None:
        lines += ["", "Learners:", *(_learner_lines(found.document) or ["  none has joined yet"])]
    if found.events:
        lines += ["", "Events:", *_event_lines(found.events, now)]
    if found.unread:
        lines += ["", "Not available:", *_indented(found.unread)]
    return lines


def _indented(lines: Iterable[str]) -> list[str]:
    return [f"  {line}" for line in lines]


def _relevant_groups(found: ClusterFindings) -> list[ClusterFindings]:
    """Return the groups, except those that are only suspended because their parent waits."""
    parent_waits = holds(found.federation, "Queued") or holds(found.federation, "Suspended")
    groups = (group for group in found.groups if not (parent_waits and holds(group, "Suspended")))
    return [ClusterFindings(group, operators=found.operators) for group in groups]


def _all_problems(found: ClusterFindings, groups: Sequence[ClusterFindings]) -> list[str]:
    """Return the federation's problems, and those of its groups that its own conditions do not already quote."""
    problems = _problems(found)
    own_problems_text = " ".join(problems)
    for group in groups:
        for problem in _problems(group):
            message = problem.partition(": ")[2]
            if message not in own_problems_text:
                problems.append(f"{_federation_name(group)}: {problem}")
    return problems


def _federation_name(found: ClusterFindings) -> str:
    return str(found.federation["metadata"]["name"])


def _conditions_with_problems(found: ClusterFindings) -> list[Json]:
    """Return the conditions that report a problem, the most informative first."""
    federation = found.federation
    if state_loss(federation):
        return [condition(federation, "ControllerAvailable")]
    if holds(federation, "Complete") or holds(federation, "Suspended"):
        kinds = ["ModelDelivered"]
    elif holds(federation, "Failed"):
        return [condition(federation, "Failed")]
    else:
        kinds = ["Progressing", "ControllerAvailable", "RouteAccepted", "LearnersReady", "ModelDelivered"]
    conditions = (condition(federation, kind) for kind in kinds)
    return [entry for entry in conditions if entry.get("status") == "False" and _advice_key(entry) in ADVICE]


def _advice_key(problem: Json) -> str:
    """Return the reason of a false condition. All of a Gateway's own reasons count as RouteRefused."""
    reason = str(problem.get("reason"))
    return "RouteRefused" if problem["type"] == "RouteAccepted" and reason not in ADVICE else reason


def _is_unprocessed(found: ClusterFindings) -> bool:
    """Return whether the operator is responsible for the federation, but has not yet written a condition."""
    return not found.federation.get("status", {}).get("conditions") and not other_manager(found.federation)


def _problems(found: ClusterFindings) -> list[str]:
    """Return a line for each problem of one federation. A message that another one quotes gets none."""
    if _is_unprocessed(found):
        return ["The operator has not processed this federation: it is not running, or does not serve this namespace."]
    lines: list[str] = []
    for problem in _conditions_with_problems(found):
        if not any(line.endswith(f" {problem['message']}") for line in lines):
            lines.append(with_reason(problem["reason"], problem["message"]))
    return lines


def _advice(found: ClusterFindings) -> list[str]:
    """Return what the user can do about a federation's problems, as one line for each cause."""
    metadata = found.federation["metadata"]
    if _is_unprocessed(found):
        return operator_state.advice(found.operators)
    if state_loss(found.federation):
        return [ADVICE["StateLost"]]
    if holds(found.federation, "Suspended"):
        return [f"it is suspended: metisfl resume {metadata['name']} -n {metadata['namespace']}"]

    reasons = [reason for problem in _conditions_with_problems(found) for reason in _advice_keys(problem)]
    warnings = found.document.warnings if found.document else ()
    if any(warning.reason == WarningReason.RESTORE_NOT_CONFIRMED for warning in warnings):
        reasons = ["RestoreNotConfirmed" if reason in _ABSENT_SITES else reason for reason in reasons]
    lines = [ADVICE[reason] for reason in reasons if reason in ADVICE]
    if holds(found.federation, "Failed") and "parent" not in found.federation["spec"]:
        lines.append(next_step(faults(found.federation).stopped_by, "metisfl retry NAME -n NS"))
    return [
        line.replace("NAME", metadata["name"]).replace("NS", metadata["namespace"]) for line in dict.fromkeys(lines)
    ]


def _advice_keys(problem: Json) -> list[str]:
    """Return the keys of ADVICE that apply to a condition that reports a problem.

    Its reason alone is not enough. A learner whose data is missing, or whose site's policy refuses the federation, is
    reported as failed or lost, although its code is not at fault. And only the message says that evictions have led to
    a failure.
    """
    message = problem["message"]
    reason = _advice_key(problem)
    site_problems = [key for words, key in _SITE_PROBLEMS.items() if words in message]
    removals = [removal for words, removal in _REMOVALS.items() if words in message]
    if site_problems and reason in _MISTAKEN_REASONS:
        return [*site_problems, *removals]
    return [*site_problems, *removals, reason]


def _condition_lines(federation: Json) -> list[str]:
    """Return a line for each condition except Warnings, which `details` shows."""
    lines = [
        f"  {entry['type']:<20} {entry['status']:<6} {with_reason(entry['reason'], entry['message'])}"
        for entry in federation.get("status", {}).get("conditions", [])
        if entry["type"] != "Warnings"
    ]
    return lines or ["  none yet"]


def _pod_lines(pods: Iterable[Json], now: datetime) -> list[str]:
    """Return a line for each pod, with its state, its number of restarts and its age."""
    lines = []
    for pod in pods:
        status = pod.get("status", {})
        containers = status.get("containerStatuses", [])
        restarts = sum(container.get("restartCount", 0) for container in containers)
        words = [
            _pod_state(pod),
            f"{restarts} restarts" if restarts else "",
            since(pod["metadata"].get("creationTimestamp"), now),
        ]
        lines.append(f"  {pod['metadata']['name']}: {', '.join(filter(None, words))}")
    return lines


def _pod_state(pod: Json) -> str:
    """Return a short text for a pod's status: "ready", what a container is waiting for, or else the phase."""
    status = pod.get("status", {})
    containers = status.get("containerStatuses", [])
    node = pod.get("spec", {}).get("nodeName")
    on_node = f" on node {node}" if node else ""
    if "deletionTimestamp" in pod["metadata"]:
        return f"being deleted{on_node}"
    if containers and all(container.get("ready") for container in containers):
        # The states of the containers stay as a lost node has last reported them.
        return f"not ready{on_node}" if condition(pod, "Ready").get("status") == "False" else "ready"
    phase: str = status.get("phase", "Pending")
    return _init_state(status) or _first_container_reason(containers) or phase


def _init_state(status: Json) -> str:
    """The state of the first init container that is not done; empty if there is none."""
    for container in status.get("initContainerStatuses", []):
        if not container.get("ready"):
            return f"init container {container['name']}: {_first_container_reason([container]) or 'Running'}"
    return ""


def _first_container_reason(containers: Iterable[Json]) -> str:
    """Return the first reason in the containers' states, such as CrashLoopBackOff, or an empty string."""
    for container in containers:
        for state in container.get("state", {}).values():
            if reason := state.get("reason"):
                return str(reason)
    return ""


def _learner_lines(document: FederationDocument) -> list[str]:
    """Return a line for each learner, those with problems first."""
    ordered = sorted(document.learners, key=lambda learner: (learner.connected and not learner.message, learner.id))
    lines = _indented(shortened(map(_learner_line, ordered), _SHOWN_LEARNERS))
    if document.not_joined:
        lines.append(f"  not yet joined: {', '.join(document.not_joined)}")
    return lines


def _learner_line(learner: LearnerDocument) -> str:
    state = learner.activity if learner.state in ("", "Working") else learner.state
    if learner.work:
        state = work_text(learner.work)
    elif not learner.connected:
        state = f"{state}, not connected"
    line = f"{learner.id}: {state}, {learner.contributions} rounds, {learner.train_examples} examples"
    return f"{line}: {learner.message}" if learner.message else line


def _event_lines(events: Sequence[Json], now: datetime) -> list[str]:
    """Return a line for each of the most recent events."""
    lines = []
    for event in events[-_SHOWN_EVENTS:]:
        subject = event.get("involvedObject", {})
        ago = since(event.get("lastTimestamp") or event.get("eventTime"), now)
        count = f" ({event['count']} times)" if event.get("count", 1) > 1 else ""
        message = with_reason(event.get("reason"), " ".join(event.get("message", "").split()))
        lines.append(f"  {ago} ago, {subject.get('kind')} {subject.get('name')}: {message}{count}")
    return lines
