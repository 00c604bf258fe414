"""Keeps the objects of all federations in memory, so that reconciling needs few requests to the API server.

The cache is updated by the events of kopf's watches, by responses to the operator's own writes, and by lists
(`resync`). Lists find changes that a watch has missed, and cover kinds without a watch. If the operator serves
several namespaces, each is listed on its own, so that one that is slow or refused does not affect the others.
"""

import itertools
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from threading import Lock, RLock
from typing import Any, NamedTuple

from metisfl_operator.api_server.kinds import SELECTORS
from metisfl_operator.api_server.kube import Kube
from metisfl_operator.names import WITHOUT_FEDERATION
from metisfl_operator.reconcile.kueue.workload import WORKLOAD
from metisfl_operator.resources.metadata import Manifest
from metisfl_operator.watching.object_store import ObjectStore, name_of, version_of

FOREIGN_SECONDS = 60.0
"""How long an object that is not watched, such as a user's Secret, is kept before it is requested again."""

EVENT_SECONDS = 15.0
"""How long the events of a namespace, which are not watched, are kept before they are listed again."""

DELETED_SECONDS = 600.0
"""How long a deletion is remembered. No request takes that long."""

_POD_FIELDS = ("nodeName", "resourceClaims", "schedulerName", "schedulingGates", "volumes")


class _Deletion(NamedTuple):
    time: float
    version: int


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
    has_gone_back: bool = field(default=False, init=False)
    """Whether a list has returned an older version of a known object, which means that etcd was restored."""
    _stores: dict[str, ObjectStore] = field(
        default_factory=lambda: {kind: ObjectStore() for kind in SELECTORS}, init=False
    )
    _foreign: dict[tuple[str, str, str], tuple[float, Manifest]] = field(default_factory=dict, init=False)
    _deleted: dict[str, _Deletion] = field(default_factory=dict, init=False)
    """The deleted objects by UID. Responses to requests that began earlier may still contain them."""
    _complete: set[tuple[str, str]] = field(default_factory=set, init=False)
    """The kinds and scopes that have been listed."""
    _events: dict[tuple[str, str], tuple[float, Sequence[Manifest]]] = field(default_factory=dict, init=False)
    _lock: RLock = field(default_factory=RLock, init=False)
    _listing: dict[tuple[str, str], Lock] = field(default_factory=dict, init=False)

    @property
    def scopes(self) -> tuple[str, ...]:
        """The namespaces that are listed one by one. An empty name stands for the whole cluster."""
        return self.namespaces or ("",)

    # ---- what keeps it up to date

    def refresh(self, kinds: Iterable[str] = SELECTORS, scopes: Iterable[str] = ()) -> None:
        """List the objects again, by default in all scopes. Raises KubeError."""
        now = self.monotonic()
        with self._lock:
            self._foreign = {
                key: (expires_at, manifest) for key, (expires_at, manifest) in self._foreign.items() if now < expires_at
            }
            self._deleted = {
                uid: deletion for uid, deletion in self._deleted.items() if now - deletion.time < DELETED_SECONDS
            }
        for scope, kind in itertools.product(scopes or self.scopes, kinds):
            with self._lock_for_listing(kind, scope):
                self._list_again(kind, scope)

    def invalidate(self, scope: str = "") -> None:
        """Mark the cache as incomplete, so that `list` asks the server again for each kind.

        By default, this applies to all scopes.
        """
        self._complete = {
            (kind, listed_scope) for kind, listed_scope in self._complete.copy() if scope not in ("", listed_scope)
        }

    def receive(self, event: Mapping[str, Any]) -> None:
        """Handle an event of a watch: its type and object."""
        manifest = dict(event["object"])
        self.watched.add(manifest["kind"])
        if event["type"] == "DELETED":
            self._forget(manifest)
        else:
            self._keep(manifest["kind"], manifest)

    # ---- answered from memory

    def peek(self, kind: str, namespace: str, name: str) -> Manifest | None:
        """Return an object from memory, or request it from the server if it is unknown."""
        with self._lock:
            if found := self._stores[kind].get((namespace, name)):
                return found
            if foreign := self._foreign.get((kind, namespace, name)):
                expires_at, manifest = foreign
                if self.monotonic() < expires_at:
                    return manifest
        found = self.server.get(kind, namespace, name)
        return found and self._keep(kind, found)

    def list(self, kind: str, namespace: str, labels: str = "", fields: str = "") -> list[Manifest]:
        if kind not in SELECTORS:
            with self._lock_for_listing(kind, namespace):  # federations that are reconciled together share one request
                return [*self._recent_events(kind, namespace, labels, fields)]
        scope = namespace if self.namespaces else ""
        if (kind, scope) not in self._complete:
            with self._lock_for_listing(kind, scope):  # only the first of many threads has to ask
                if (kind, scope) not in self._complete:
                    self._list_again(kind, scope)
        if labels == WITHOUT_FEDERATION:
            with self._lock:
                return self._stores[kind].without_federation(namespace)
        wanted_labels = dict(label.split("=", 1) for label in labels.split(",") if label)
        return [*self.known(kind, namespace, wanted_labels)]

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

    def delete(self, manifest: Manifest, *, force: bool = False) -> None:
        self.server.delete(manifest, force=force)
        self._forget(manifest)

    # ---- memory

    def _keep(self, kind: str, found: Manifest) -> Manifest:
        """Store an object from the server, unless a later version or its deletion is known, and return it.

        An object that does not match its kind's selector is only stored for FOREIGN_SECONDS. Kinds without a selector
        are not stored.
        """
        if kind not in SELECTORS:
            return found
        with self._lock:
            if not _is_selected(kind, found):
                self._foreign[kind, *name_of(found)] = self.monotonic() + FOREIGN_SECONDS, found
            elif self._stores[kind].is_newer(found) and not self._precedes_deletion(found):
                self._put(kind, found)
        return found

    def _precedes_deletion(self, found: Manifest) -> bool:
        """Return whether this version is from before a known deletion.

        A later version can follow a deletion, if the object has finalizers, or has only lost its label.
        """
        deletion = self._deleted.get(found["metadata"]["uid"])
        return deletion is not None and version_of(found) <= deletion.version

    def _put(self, kind: str, found: Manifest) -> None:
        kept = _without_unused_fields(kind, found)
        self.on_change(self._stores[kind].put(kept), kept)

    def _forget(self, found: Manifest) -> None:
        """Remove a deleted object, and remember the deletion so that late responses do not bring it back."""
        store = self._stores[found["kind"]]
        uid = found["metadata"]["uid"]
        with self._lock:
            self._deleted[uid] = _Deletion(self.monotonic(), version_of(found))
            known = store.get(name_of(found))
            if known is not None and known["metadata"]["uid"] == uid:
                self.on_change(store.pop(name_of(found)), None)

    def _lock_for_listing(self, kind: str, scope: str) -> Lock:
        with self._lock:
            return self._listing.setdefault((kind, scope), Lock())

    def _list_again(self, kind: str, scope: str) -> None:
        """Replace the objects of a scope with those of a list, except for what has changed since the list began."""
        store = self._stores[kind]
        # `invalidate` replaces this set. Holding the current one keeps a list that began earlier from counting as
        # complete.
        complete = self._complete
        began = self.monotonic()
        with self._lock:
            unlisted = store.versions(scope)

        for listed in self.server.scan(kind, scope, SELECTORS[kind]):
            with self._lock:
                self._keep_listed(kind, listed, unlisted.pop(name_of(listed), None), began)

        # An object was deleted if the list lacks it, and its known version has not changed in the meantime.
        with self._lock:
            for name, _ in unlisted.items() & store.versions(scope).items():
                if gone := store.get(name):
                    self._forget(gone)
        complete.add((kind, scope))

    def _keep_listed(self, kind: str, found: Manifest, version_before: int | None, began: float) -> None:
        """Store a listed object. The list began at the time `began`, when `version_before` was the known version."""
        uid = found["metadata"]["uid"]
        if uid in self._deleted and self._deleted[uid].time >= began:
            return
        self._deleted.pop(uid, None)
        if version_before is None or version_of(found) >= version_before:
            self._keep(kind, found)
            return

        # The server has an older version than the cache, so etcd was restored.
        if not self.has_gone_back:
            self.has_gone_back = True
            self.invalidate()
        self._put(kind, found)

    def _recent_events(self, kind: str, namespace: str, labels: str, fields: str) -> Sequence[Manifest]:
        """Return the events of a namespace. They are listed again at most every EVENT_SECONDS."""
        listed_at, events = self._events.get((namespace, fields), (float("-inf"), ()))
        if self.monotonic() - listed_at >= EVENT_SECONDS:
            events = self.server.list(kind, namespace, labels, fields)
            self._events[namespace, fields] = self.monotonic(), events
        return events


def _is_selected(kind: str, found: Manifest) -> bool:
    """Return whether an object matches the label selector of its kind, which is empty, `KEY` or `KEY=VALUE`."""
    key, _, value = SELECTORS[kind].partition("=")
    labels = found["metadata"].get("labels", {})
    return not key or (key in labels and value in ("", labels[key]))


def _without_unused_fields(kind: str, found: Manifest) -> Manifest:
    """The object without fields that reconciling does not need, as there may be thousands of pods."""
    meta = {key: value for key, value in found["metadata"].items() if key != "managedFields"}
    if kind == "Pod":
        spec = found.get("spec", {})
        images = [{"image": container["image"]} for container in spec.get("containers", ())]
        found = {**found, "spec": {key: spec[key] for key in _POD_FIELDS if key in spec} | {"containers": images}}
    elif kind == WORKLOAD:
        found = {}  # Its changes cause a pass, which reads it from the server.
    return {**found, "kind": kind, "metadata": meta}
