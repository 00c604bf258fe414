"""Keeps the objects of all federations in memory, so that reconciling needs few requests to the API server.

The cache is updated by the events of kopf's watches, by responses to the operator's own writes, and by lists
(`resync`). Lists find changes that a watch has missed, and cover kinds without a watch.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from threading import Lock, RLock
from typing import Any

from metisfl.spec import KIND
from metisfl_operator.api_server.kube import Kube
from metisfl_operator.names import FIELD_MANAGER, LABEL_FEDERATION, LABEL_MANAGED_BY
from metisfl_operator.reconcile.kueue.workload import WORKLOAD
from metisfl_operator.reconcile.observe import OWNED_KINDS
from metisfl_operator.resources.metadata import Manifest
from metisfl_operator.watching.object_store import ObjectStore, name_of

SELECTORS = {
    **dict.fromkeys((*OWNED_KINDS, "Pod"), f"{LABEL_MANAGED_BY}={FIELD_MANAGER}"),
    KIND: "",
    WORKLOAD: LABEL_FEDERATION,
}
"""By kind: the label that the objects in the cache have."""

FOREIGN_SECONDS = 60.0
"""Other objects, such as the user's Secrets, are not watched. After this time, they are requested again."""

EVENT_SECONDS = 15.0
"""Events are not watched. After this time, those of a namespace are listed again."""

_SCHEDULING = ("nodeName", "schedulerName", "schedulingGates")


@dataclass
class ObjectCache:
    """A `Kube` that answers `peek` and `list` from memory, and forwards all other calls to `server`. Thread-safe."""

    server: Kube
    namespaces: tuple[str, ...] = ()
    """The namespaces that the operator watches; empty for all."""
    monotonic: Callable[[], float] = time.monotonic
    on_change: Callable[[Manifest | None, Manifest | None], None] = lambda _before, _after: None
    """Called in any thread, with an object before and after a change; None if it did or does not exist."""
    watched: set[str] = field(default_factory=set, init=False)
    """Kinds whose watch has reported an event."""
    _stores: dict[str, ObjectStore] = field(
        default_factory=lambda: {kind: ObjectStore() for kind in SELECTORS}, init=False
    )
    _foreign: dict[tuple[str, str, str], tuple[float, Manifest]] = field(default_factory=dict, init=False)
    _deleted: set[str] = field(default_factory=set, init=False)
    """UIDs of the objects that were deleted since the last list began, which may still contain them."""
    _complete: set[str] = field(default_factory=set, init=False)
    """Kinds that have been listed."""
    _events: dict[tuple[str, str], tuple[float, Sequence[Manifest]]] = field(default_factory=dict, init=False)
    _lock: RLock = field(default_factory=RLock, init=False)
    _listing: Lock = field(default_factory=Lock, init=False)
    _listing_events: Lock = field(default_factory=Lock, init=False)

    # ---- what keeps it up to date

    def refresh(self, kinds: Iterable[str] = SELECTORS) -> None:
        """List the objects again. Raises KubeError."""
        with self._lock:
            self._foreign = {key: each for key, each in self._foreign.items() if self.monotonic() < each[0]}
        for kind in kinds:
            with self._listing:
                self._list_again(kind)

    def invalidate(self) -> None:
        """List each kind again before `list` next answers for it."""
        self._complete = set()

    def receive(self, event: Mapping[str, Any]) -> None:
        """Handle an event of a watch: its type and object."""
        found = dict(event["object"])
        self.watched.add(found["kind"])
        if event["type"] == "DELETED":
            self._forget(found)
        else:
            self._keep(found["kind"], found)

    # ---- answered from memory

    def peek(self, kind: str, namespace: str, name: str) -> Manifest | None:
        """Unknown objects are requested from the server."""
        with self._lock:
            if found := self._stores[kind].get((namespace, name)):
                return found
            if (foreign := self._foreign.get((kind, namespace, name))) and self.monotonic() < foreign[0]:
                return foreign[1]
        found = self.server.get(kind, namespace, name)
        return found and self._keep(kind, found)

    def list(self, kind: str, namespace: str, labels: str = "", fields: str = "") -> list[Manifest]:
        if kind not in SELECTORS:
            with self._listing_events:  # federations that are reconciled together share one request
                return [*self._recent_events(kind, namespace, labels, fields)]
        if kind not in self._complete:
            with self._listing:  # only the first of many threads has to ask
                if kind not in self._complete:
                    self._list_again(kind)
        return [*self.known(kind, namespace, dict(label.split("=", 1) for label in labels.split(",") if label))]

    def known(self, kind: str, namespace: str, labels: dict[str, str]) -> Sequence[Manifest]:
        """Like `list`, but it never sends a request."""
        with self._lock:
            return self._stores[kind].select(namespace, labels)

    def serves(self, kind: str) -> bool:
        return bool(self._stores.get(kind)) or self.server.serves(kind)

    # ---- passed on

    def get(self, kind: str, namespace: str, name: str) -> Manifest | None:
        return self.server.get(kind, namespace, name)

    def search(self, kind: str, namespace: str, labels: str) -> Sequence[Manifest]:
        return self.server.search(kind, namespace, labels)

    def scan(self, kind: str, namespace: str, labels: str = "", fields: str = "") -> Iterable[Manifest]:
        return self.server.scan(kind, namespace, labels, fields)

    def log(self, namespace: str, pod: str, query: Mapping[str, str]) -> bytes:
        return self.server.log(namespace, pod, query)

    def apply(self, manifest: Manifest) -> Manifest:
        return self._keep(manifest["kind"], self.server.apply(manifest))

    def overwrite(self, manifest: Manifest) -> Manifest:
        return self._keep(manifest["kind"], self.server.overwrite(manifest))

    def merge_status(self, manifest: Manifest) -> Manifest:
        return self._keep(manifest["kind"], self.server.merge_status(manifest))

    def create(self, manifest: Manifest) -> Manifest:
        return self._keep(manifest["kind"], self.server.create(manifest))

    def delete(self, manifest: Manifest) -> None:
        self.server.delete(manifest)
        self._forget(manifest)

    # ---- memory

    def _keep(self, kind: str, found: Manifest) -> Manifest:
        if kind not in SELECTORS:
            return found
        with self._lock:
            if not _is_selected(kind, found):
                self._foreign[kind, *name_of(found)] = self.monotonic() + FOREIGN_SECONDS, found
            elif self._stores[kind].is_newer(found):
                kept = _without_unused_fields(kind, found)
                self.on_change(self._stores[kind].put(kept), kept)
        return found

    def _forget(self, found: Manifest) -> None:
        store, uid = self._stores[found["kind"]], found["metadata"]["uid"]
        with self._lock:
            self._deleted.add(uid)
            known = store.get(name_of(found))
            if known is not None and known["metadata"]["uid"] == uid:
                self.on_change(store.pop(name_of(found)), None)

    def _list_again(self, kind: str) -> None:
        # A list that began before `invalidate` must not count afterwards.
        store, complete = self._stores[kind], self._complete
        with self._lock:
            unlisted = store.versions()
            self._deleted.clear()
        for namespace in self.namespaces or ("",):
            for found in self.server.scan(kind, namespace, SELECTORS[kind]):
                unlisted.pop(name_of(found), None)
                with self._lock:
                    if found["metadata"]["uid"] not in self._deleted:
                        self._keep(kind, found)
        with self._lock:
            # An object that has changed since the list began is newer than the list.
            for name, _ in unlisted.items() & store.versions().items():
                self.on_change(store.pop(name), None)
        complete.add(kind)

    def _recent_events(self, kind: str, namespace: str, labels: str, fields: str) -> Sequence[Manifest]:
        asked, found = self._events.get((namespace, fields), (float("-inf"), ()))
        if self.monotonic() - asked >= EVENT_SECONDS:
            found = self.server.list(kind, namespace, labels, fields)
            self._events[namespace, fields] = self.monotonic(), found
        return found


def _is_selected(kind: str, found: Manifest) -> bool:
    key, _, value = SELECTORS[kind].partition("=")
    labels = found["metadata"].get("labels", {})
    return not key or (key in labels and value in ("", labels[key]))


def _without_unused_fields(kind: str, found: Manifest) -> Manifest:
    """The object without fields that reconciling does not need, as there may be thousands of pods."""
    meta = {key: value for key, value in found["metadata"].items() if key != "managedFields"}
    if kind == "Pod":
        found = {**found, "spec": {key: value for key, value in found.get("spec", {}).items() if key in _SCHEDULING}}
    elif kind == WORKLOAD:
        found = {}  # Its changes cause a pass, which reads it from the server.
    return {**found, "kind": kind, "metadata": meta}
