"""Reports pods that nodes have evicted. Their StatefulSets replace them at once, so only events tell of it. Pure."""

from __future__ import annotations

from datetime import datetime

from metisfl.text import plural, shortened
from metisfl_operator.reconcile import pods
from metisfl_operator.reconcile.problem import Problem
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.reconcile.situation import Situation

_SHOWN = 5
_REPEATED = 2


def eviction_warnings(situation: Situation) -> list[str]:
    """One line for each pod, as long as the cluster keeps the events."""
    lines = [f"({each.subject}): {each.words}" for each in _evictions(situation, None, 1)]
    return [f"{Reason.EVICTED} {line}" for line in shortened(lines, _SHOWN, " pods")]


def repeated_evictions(situation: Situation) -> list[Problem]:
    """The pods that were evicted more than once since the open round began, even if they are connected again."""
    opened = situation.document.round if situation.document else None
    if opened is not None:
        return _evictions(situation, opened.started_at.replace(microsecond=0), _REPEATED)
    return [] if situation.previous.start_time else _evictions(situation, None, _REPEATED)


def _evictions(situation: Situation, since: datetime | None, least: int) -> list[Problem]:
    causes: dict[str, dict[str, str]] = {}
    for event in sorted(situation.observed.evictions, key=pods.last_seen):
        if since is None or pods.last_seen(event) >= since:
            pod = event["involvedObject"]
            causes.setdefault(pod["name"], {})[pod.get("uid", "")] = " ".join(event.get("message", "").split())
    return [
        Problem(Reason.EVICTED, name, f"evicted {plural(len(each), 'time')}: {[*each.values()][-1]}")
        for name, each in sorted(causes.items())
        if len(each) >= least
    ]
