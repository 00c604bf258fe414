"""Reconciles all federations periodically, even without events.

Progress inside of a controller causes no Kubernetes event, and a watch can stop without an error. kopf's timers and
daemons would add a finalizer to every Federation. A task that uses kopf's index does not.
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from metisfl import text
from metisfl.spec import KIND
from metisfl.spec.status import Condition, ConditionStatus, ConditionType
from metisfl_operator.kube import KubeError
from metisfl_operator.object_cache import ObjectCache
from metisfl_operator.queue import Key
from metisfl_operator.reconcile.observe import read_status
from metisfl_operator.reconcile.reasons import Reason
from metisfl_operator.reconcile.reconciler import is_ours
from metisfl_operator.resources.metadata import Manifest

log = logging.getLogger(__name__)

ACTIVE_SECONDS = 5.0
QUIET_SECONDS = 60.0
AUDIT_SECONDS = 60.0
STALE_SECONDS = 180.0
"""How long the watch may lag behind the API server before the liveness probe fails."""


# The first one that is true determines the state.
_ENDS = {
    "failed": ConditionType.FAILED,
    "complete": ConditionType.COMPLETE,
    "suspended": ConditionType.SUSPENDED,
}
_STATES = {**_ENDS, "queued": ConditionType.QUEUED}
STATES = (*_STATES, "progressing", "waiting")


@dataclass(frozen=True)
class WatchedFederation:
    """The last state of a Federation that the watch reported."""

    generation: int
    quiet: bool
    """Suspended, ended, or waiting for its spec to be corrected, so nothing changes without an event."""
    state: str = "waiting"
    """One of STATES, or empty if the federation has another manager."""
    queued: str = ""
    """Why it waits in a queue, as the reason of that condition."""
    conditions: tuple[tuple[str, str, str], ...] = ()
    """The type, status and reason of each condition."""


def watched(manifest: Mapping[str, Any]) -> WatchedFederation:
    generation = manifest["metadata"].get("generation", 0)
    if not is_ours(dict(manifest)):
        return WatchedFederation(generation, quiet=True, state="")
    status = read_status(dict(manifest))
    current = [c for c in status.conditions if c.observed_generation == generation]
    ended = set(_ENDS.values())
    quiet = any(
        (c.type in ended and c.status == ConditionStatus.TRUE) or c.reason == Reason.INVALID_SPEC for c in current
    )
    # Neither a preemption nor the end of a group's pods causes an event, and others may be waiting for the quota.
    quiet = quiet and all(c.reason not in (Reason.ADMITTED, Reason.RELEASING_QUOTA) for c in current)
    queued = (
        c.reason for c in status.conditions if c.type == ConditionType.QUEUED and c.status == ConditionStatus.TRUE
    )
    conditions = tuple((c.type, c.status, c.reason) for c in status.conditions)
    return WatchedFederation(generation, quiet, _state(status.conditions), next(queued, ""), conditions)


def _state(conditions: Iterable[Condition]) -> str:
    true = {condition.type for condition in conditions if condition.status == ConditionStatus.TRUE}
    found = next((state for state, kind in _STATES.items() if kind in true), None)
    return found or ("progressing" if ConditionType.PROGRESSING in true else "waiting")


@dataclass
class Resync:
    """Requests reconciliation of the federations in `index`. Periodically lists all federations and compares them with
    `index`."""

    index: Callable[[], Mapping[Key, WatchedFederation]]
    request: Callable[[Key], None]
    cache: ObjectCache
    monotonic: Callable[[], float] = time.monotonic
    _requested: dict[Key, float] = field(default_factory=dict, init=False)
    _behind_since: float | None = field(default=None, init=False)

    async def run(self) -> None:
        """Until cancelled."""
        await asyncio.gather(self._every(ACTIVE_SECONDS, self._walk), self._every(AUDIT_SECONDS, self._audit_in_thread))

    def walk(self) -> None:
        """Request active federations, and those that have not been requested for some time."""
        now, index = self.monotonic(), self.index()
        for key, entry in index.items():
            if not entry.quiet or now - self._requested.get(key, float("-inf")) >= QUIET_SECONDS:
                self._requested[key] = now
                self.request(key)
        self._requested = {key: at for key, at in self._requested.items() if key in index}

    def audit(self, listed: Iterable[Manifest]) -> None:
        """Determine since when the watch has been missing changes that the API server has."""
        index = self.index()
        behind = [
            key
            for manifest in listed
            if (key := (manifest["metadata"]["namespace"], manifest["metadata"]["name"])) not in index
            or index[key].generation < manifest["metadata"].get("generation", 0)
        ]
        if not behind:
            self._behind_since = None
        elif self._behind_since is None:
            self._behind_since = self.monotonic()
            log.warning("the watch is behind the API server for %s", text.listed(map("/".join, behind), 5))

    def lag_seconds(self) -> float:
        """How long the watch has been behind; 0 if it is up to date."""
        return 0.0 if self._behind_since is None else self.monotonic() - self._behind_since

    async def _walk(self) -> None:
        self.walk()

    async def _audit_in_thread(self) -> None:
        try:
            await asyncio.to_thread(self.cache.refresh)
        except KubeError as error:
            log.warning("the cluster's objects cannot be listed: %s", error)
            return
        self.audit(self.cache.list(KIND, ""))

    async def _every(self, seconds: float, step: Callable[[], Any]) -> None:
        while True:
            await asyncio.sleep(seconds)
            await step()
