"""Compares the watches with the API server, because a watch can miss a deletion, or stop without an error.

It also finds the namespaces in which the operator has lost its permissions, and notices when it has them again.
"""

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
from metisfl_operator.api_server.kinds import SELECTORS, WATCHED
from metisfl_operator.api_server.kube import KubeError
from metisfl_operator.reconcile.observe import read_status
from metisfl_operator.reconcile.reconciler import is_ours
from metisfl_operator.resources.metadata import Manifest
from metisfl_operator.watching.object_cache import ObjectCache
from metisfl_operator.watching.object_store import name_of
from metisfl_operator.watching.overview import Figure, figures
from metisfl_operator.watching.queue import Key

log = logging.getLogger(__name__)

AUDIT_SECONDS = 60.0
STALE_SECONDS = 180.0
"""How long the watch may lag behind the API server before the liveness probe fails."""
RETRY_SECONDS = 15.0
"""The time between two attempts to use a namespace that is refused."""

_ALWAYS_LISTED = (KIND, "Pod")
_LISTED_IN_TURN = tuple(kind.name for kind in WATCHED if kind.name not in _ALWAYS_LISTED)
"""Each audit lists one of these kinds, so that none costs much. A kind without a working watch is always listed."""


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
    figures: tuple[Figure, ...] = ()

    @property
    def is_at_rest(self) -> bool:
        """Whether it is queued, is suspended or has ended."""
        return self.state in _STATES


def watched(manifest: Mapping[str, Any]) -> WatchedFederation:
    """Return the summary of a Federation that the index keeps."""
    generation = manifest["metadata"].get("generation", 0)
    if not is_ours(dict(manifest)):
        return WatchedFederation(generation, state="")
    status = read_status(dict(manifest))
    true_conditions = [condition for condition in status.conditions if condition.status == ConditionStatus.TRUE]
    queued_reason = next(
        (condition.reason for condition in true_conditions if condition.type == ConditionType.QUEUED), ""
    )
    conditions = tuple((condition.type, condition.status, condition.reason) for condition in status.conditions)
    is_private = "differentialPrivacy" in manifest.get("spec", {}).get("privacy", {})
    shown = tuple(figures(status, is_private=is_private))
    return WatchedFederation(generation, _state(status.conditions), queued_reason, conditions, shown)


def _state(conditions: Iterable[Condition]) -> str:
    true_types = {condition.type for condition in conditions if condition.status == ConditionStatus.TRUE}
    rest_state = next((state for state, kind in _STATES.items() if kind in true_types), None)
    return rest_state or ("progressing" if ConditionType.PROGRESSING in true_types else "waiting")


@dataclass
class Resync:
    """Periodically lists objects into `cache`, and compares the federations with `index`."""

    index: Callable[[], Mapping[Key, WatchedFederation]]
    cache: ObjectCache
    monotonic: Callable[[], float] = time.monotonic
    refused: frozenset[str] = field(default=frozenset(), init=False)
    """The namespaces in which the operator may not list federations, because they or its Role were deleted."""
    _behind_since: float | None = field(default=None, init=False)

    def serves(self, key: Key) -> bool:
        """Whether the operator has access to the namespace of this federation."""
        return key[0] not in self.refused

    async def run(self) -> None:
        """List objects and audit the watch at intervals, until the task is cancelled."""
        for turn in itertools.cycle(_LISTED_IN_TURN):
            await asyncio.sleep(AUDIT_SECONDS)
            kinds = [kind for kind in SELECTORS if kind in (*_ALWAYS_LISTED, turn) or kind not in self.cache.watched]
            for scope in self.cache.scopes:
                if await self._list_federations(scope):
                    await self._list(scope, [kind for kind in kinds if kind != KIND])
            self.audit(self.cache.known(KIND, "", {}))

    async def check_namespaces(self) -> None:
        """Try each namespace at the start, and then those that are refused, until cancelled."""
        namespaces: Iterable[str] = self.cache.namespaces
        while True:
            for namespace in namespaces:
                await self._list_federations(namespace)
            await asyncio.sleep(RETRY_SECONDS)
            namespaces = self.refused

    def audit(self, listed: Iterable[Manifest]) -> None:
        """Compare the listed federations with what the watch has reported, and record since when the watch has been
        behind.
        """
        index = self.index()
        missed_keys = [
            name_of(manifest) for manifest in listed if self.serves(name_of(manifest)) and _is_missed(manifest, index)
        ]
        if not missed_keys and not self.cache.has_gone_back:
            self._behind_since = None
        elif self._behind_since is None:
            self._behind_since = self.monotonic()
            # After etcd was restored, the watches wait for versions that no longer exist, and only a restart replaces
            # them.
            what = "all objects" if self.cache.has_gone_back else text.listed(map("/".join, missed_keys), 5)
            log.warning("the watch is behind the API server for %s", what)

    def lag_seconds(self) -> float:
        """How long the watch has been behind; 0 if it is up to date."""
        return 0.0 if self._behind_since is None else self.monotonic() - self._behind_since

    async def _list_federations(self, scope: str) -> bool:
        """List the federations of a scope, note whether access to it is refused, and return whether that succeeded."""
        try:
            await asyncio.to_thread(self.cache.refresh, [KIND], [scope])
        except KubeError as error:
            if error.code != 403 or not scope:
                _log_failed_list(scope, error)
            elif scope not in self.refused:
                log.error("namespace %s is not served until the operator has access again: %s", scope, error)
                self.refused |= {scope}
            return False
        if scope in self.refused:
            log.info("namespace %s is served again", scope)
            self.cache.invalidate(scope)
            self.refused -= {scope}
        return True

    async def _list(self, scope: str, kinds: list[str]) -> None:
        try:
            await asyncio.to_thread(self.cache.refresh, kinds, [scope])
        except KubeError as error:
            _log_failed_list(scope, error)


def _is_missed(listed: Manifest, index: Mapping[Key, WatchedFederation]) -> bool:
    """Return whether the watch has not reported a listed Federation, or only an older generation of it."""
    seen = index.get(name_of(listed))
    return seen is None or seen.generation < listed["metadata"].get("generation", 0)


def _log_failed_list(scope: str, error: KubeError) -> None:
    log.warning("the objects of %s cannot be listed: %s", f"namespace {scope}" if scope else "the cluster", error)
