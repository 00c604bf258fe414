"""Reports pods that nodes have evicted or rejected. Their StatefulSets replace them at once, so only events tell of it.
Pure."""

import re
from dataclasses import replace
from datetime import datetime, timedelta

from metisfl.text import plural, shortened
from metisfl_operator.reconcile import pods
from metisfl_operator.reconcile.problem import Problem
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.reconcile.situation import Situation

_SHOWN = 5
_REPEATED = 2
_RECENT = timedelta(seconds=60)

# The reasons of events, and the verb for them. The kubelet uses the same reason for a rejection as in the pod's status.
_CAUSES = {
    Reason.EVICTED: (re.compile("Evicted|Preempted|Preempting"), "evicted"),
    Reason.REJECTED_BY_NODE: (
        re.compile(
            "OutOf.+|UnexpectedAdmissionError|TopologyAffinityError|SMTAlignmentError|SysctlForbidden|AppArmor"
            "|Node(Affinity|Name|Ports|Shutdown)|TaintToleration|InvalidNodeInfo|VolumeAttachmentLimitExceeded"
            "|PodOSSelectorNodeLabelDoesNotMatch|.+NotSupported"
        ),
        "rejected by a node",
    ),
}


def eviction_warnings(situation: Situation) -> list[str]:
    """Return a warning line for each evicted pod, for as long as the cluster keeps the events of the eviction."""
    evictions = _removals(situation, Reason.EVICTED, since=None, least=1)
    lines = [f"({eviction.subject}): {eviction.words}" for eviction in evictions]
    return [f"{Reason.EVICTED} {line}" for line in shortened(lines, _SHOWN, " pods")]


def repeated_evictions(situation: Situation) -> list[Problem]:
    """The pods that were evicted more than once since the open round began, even if they are connected again."""
    open_round = situation.document.round if situation.document else None
    if open_round is not None:
        return _removals(situation, Reason.EVICTED, open_round.started_at.replace(microsecond=0), _REPEATED)
    if situation.previous.start_time:
        return []
    return _removals(situation, Reason.EVICTED, since=None, least=_REPEATED)


def evicted_for_their_usage(situation: Situation) -> set[str]:
    """The names of the pods among `repeated_evictions` that their nodes have evicted, as for using too much disk. A
    pod that is preempted is not at fault."""
    events = [event for event in situation.observed.pod_warnings if event.get("reason") == "Evicted"]
    without_preemptions = replace(situation, observed=replace(situation.observed, pod_warnings=events))
    return {eviction.subject for eviction in repeated_evictions(without_preemptions)}


def recent_removals(situation: Situation) -> list[Problem]:
    """The pods that were evicted or rejected more than once within the last minute. This explains why they do not run,
    also if no round is open."""
    since = situation.now - _RECENT
    return [removal for reason in _CAUSES for removal in _removals(situation, reason, since=since, least=_REPEATED)]


def all_removals(situation: Situation) -> list[Problem]:
    """The pods that were evicted or rejected at any time for which the cluster still has the events."""
    return [removal for reason in _CAUSES for removal in _removals(situation, reason, since=None, least=1)]


def _removals(situation: Situation, reason: Reason, since: datetime | None, least: int) -> list[Problem]:
    """Return a problem for each pod that was removed for this reason at least `least` times since the time `since`.

    A StatefulSet replaces a pod under the same name, so each UID of a name counts as one removal.
    """
    pattern, verb = _CAUSES[reason]
    events = (warning for warning in situation.observed.pod_warnings if pattern.fullmatch(warning.get("reason", "")))
    messages_by_pod: dict[str, dict[str, str]] = {}
    for event in sorted(events, key=pods.last_seen):
        if since is None or pods.last_seen(event) >= since:
            pod = event["involvedObject"]
            messages_by_uid = messages_by_pod.setdefault(pod["name"], {})
            messages_by_uid[pod.get("uid", "")] = " ".join(event.get("message", "").split())

    problems = []
    for name, messages_by_uid in sorted(messages_by_pod.items()):
        messages = list(messages_by_uid.values())
        if len(messages) >= least:
            problems.append(Problem(reason, name, f"{verb} {plural(len(messages), 'time')}: {messages[-1]}"))
    return problems
