"""Compares the watches with the API server, because a watch can miss a deletion, or stop without an error."""

from __future__ import annotations

import asyncio
import itertools
import logging
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from metisfl import text
from metisfl.spec import KIND
from metisfl.spec.status import Condition, ConditionStatus, ConditionType
from metisfl_operator.api_server.kube import KubeError
from metisfl_operator.reconcile.kueue.workload import WORKLOAD
from metisfl_operator.reconcile.observe import read_status
from metisfl_operator.reconcile.reconciler import is_ours
from metisfl_operator.resources.metadata import Manifest
from metisfl_operator.watching.object_cache import SELECTORS, ObjectCache
from metisfl_operator.watching.queue import Key

log = logging.getLogger(__name__)

AUDIT_SECONDS = 60.0
STALE_SECONDS = 180.0
"""How long the watch may lag behind the API server before the liveness probe fails."""

_ALWAYS_LISTED = (KIND, "Pod")
_LISTED_IN_TURN = (
    "Secret",
    "StatefulSet",
    WORKLOAD,
    "Service",
    "ConfigMap",
    "PersistentVolumeClaim",
    "NetworkPolicy",
    "Ingress",
)
"""One of these kinds is listed in each audit, so that no audit costs much. A kind without a working watch always is."""


# The first one that is true determines the state.
_STATES = {
    "failed": ConditionType.FAILED,
    "complete": ConditionType.COMPLETE,
    "suspended": ConditionType.SUSPENDED,
    "queued": ConditionType.QUEUED,
}
STATES = (*_STATES, "progressing", "waiting")


@dataclass(frozen=True)
class WatchedFederation:
    """The last state of a Federation that the watch reported."""

    generation: int
    state: str = "waiting"
    """One of STATES, or empty if the federation has another manager."""
    queued: str = ""
    """Why it waits in a queue, as the reason of that condition."""
    conditions: tuple[tuple[str, str, str], ...] = ()
    """The type, status and reason of each condition."""

    @property
    def is_at_rest(self) -> bool:
        """Whether it is queued, is suspended or has ended."""
        return self.state in _STATES


def watched(manifest: Mapping[str, Any]) -> WatchedFederation:
    generation = manifest["metadata"].get("generation", 0)
    if not is_ours(dict(manifest)):
        return WatchedFederation(generation, state="")
    status = read_status(dict(manifest))
    queued = (
        c.reason for c in status.conditions if c.type == ConditionType.QUEUED and c.status == ConditionStatus.TRUE
    )
    conditions = tuple((c.type, c.status, c.reason) for c in status.conditions)
    return WatchedFederation(generation, _state(status.conditions), next(queued, ""), conditions)


def _state(conditions: Iterable[Condition]) -> str:
    true = {condition.type for condition in conditions if condition.status == ConditionStatus.TRUE}
    found = next((state for state, kind in _STATES.items() if kind in true), None)
    return found or ("progressing" if ConditionType.PROGRESSING in true else "waiting")


@dataclass
class Resync:
    """Periodically lists objects into `cache`, and compares the federations with `index`."""

    index: Callable[[], Mapping[Key, WatchedFederation]]
    cache: ObjectCache
    monotonic: Callable[[], float] = time.monotonic
    _behind_since: float | None = field(default=None, init=False)

    async def run(self) -> None:
        """Until cancelled."""
        for turn in itertools.cycle(_LISTED_IN_TURN):
            await asyncio.sleep(AUDIT_SECONDS)
            kinds = [kind for kind in SELECTORS if kind in (*_ALWAYS_LISTED, turn) or kind not in self.cache.watched]
            try:
                await asyncio.to_thread(self.cache.refresh, kinds)
            except KubeError as error:
                log.warning("the cluster's objects cannot be listed: %s", error)
            else:
                self.audit(self.cache.known(KIND, "", {}))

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
