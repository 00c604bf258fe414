"""Keeps the objects of all federations in memory, so that reconciling needs few requests to the API server.

The cache is updated by the events of kopf's watches, by responses to the operator's own writes, and by listing
everything once a minute (`resync`). The latter also finds changes that a watch has missed, and covers kinds without a
watch.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from threading import Lock
from typing import Any

from metisfl.spec import KIND
from metisfl_operator.kube import Kube
from metisfl_operator.names import FIELD_MANAGER, LABEL_MANAGED_BY
from metisfl_operator.reconcile.observe import OWNED_KINDS
from metisfl_operator.resources.metadata import Manifest

KINDS = (*OWNED_KINDS, "Pod")
OURS = f"{LABEL_MANAGED_BY}={FIELD_MANAGER}"

EVENT_SECONDS = 15.0
"""Events are not watched. After this time, those of a namespace are listed again."""

_SCHEDULING = ("nodeName", "schedulerName", "schedulingGates")

_Scope = tuple[str, str]
"""Kind and namespace."""


@dataclass
class ObjectCache:
    """A `Kube` that answers `peek` and `list` from memory, and forwards all other calls to `server`. Thread-safe."""

    server: Kube
    namespaces: tuple[str, ...] = ()
    """The namespaces that the operator watches; empty for all."""
    monotonic: Callable[[], float] = time.monotonic
    _held: dict[_Scope, dict[str, Manifest]] = field(default_factory=dict, init=False)
    _complete: set[str] = field(default_factory=set, init=False)
    """Kinds that have been listed."""
    _events: dict[tuple[str, str], tuple[float, Sequence[Manifest]]] = field(default_factory=dict, init=False)
    _lock: Lock = field(default_factory=Lock, init=False)
    _listing: Lock = field(default_factory=Lock, init=False)

    # ---- what keeps it up to date

    def refresh(self) -> None:
        """List all objects again. Raises KubeError."""
        for kind in KINDS:
            with self._listing:
                self._list_again(kind)

    def receive(self, event: Mapping[str, Any]) -> None:
        """Handle an event of a watch: its type and object."""
        found = dict(event["object"])
        if event["type"] == "DELETED":
            self._forget(found)
        else:
            self._keep(found["kind"], found)

    # ---- answered from memory

    def peek(self, kind: str, namespace: str, name: str) -> Manifest | None:
        """Unknown objects are requested from the server, and then cached until the next `refresh`."""
        with self._lock:
            found = self._held.get((kind, namespace), {}).get(name)
        if found is None and (found := self.server.get(kind, namespace, name)):
            self._keep(kind, found)
        return found

    def list(self, kind: str, namespace: str, labels: str = "", fields: str = "") -> list[Manifest]:
        if kind not in KINDS:
            return [*self._recent_events(kind, namespace, labels, fields)]
        if kind not in self._complete:
            with self._listing:  # only the first of many threads has to ask
                if kind not in self._complete:
                    self._list_again(kind)
        wanted = dict(label.split("=", 1) for label in labels.split(",") if label)
        with self._lock:
            held = [
                found
                for (of_kind, where), objects in self._held.items()
                if of_kind == kind and namespace in ("", where)
                for found in objects.values()
            ]
        return [found for found in held if wanted.items() <= found["metadata"].get("labels", {}).items()]

    # ---- passed on

    def serves(self, kind: str) -> bool:
        return self.server.serves(kind)

    def get(self, kind: str, namespace: str, name: str) -> Manifest | None:
        return self.server.get(kind, namespace, name)

    def search(self, kind: str, namespace: str, labels: str) -> Sequence[Manifest]:
        return self.server.search(kind, namespace, labels)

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
        """Store an object, unless a newer version is known. Responses and events can arrive in any order."""
        if kind in KINDS:
            meta = found["metadata"]
            with self._lock:
                objects = self._held.setdefault((kind, meta["namespace"]), {})
                known = objects.get(meta["name"])
                if known is None or _version(known) <= _version(found):
                    objects[meta["name"]] = _without_unused_fields(kind, found)
        return found

    def _forget(self, found: Manifest) -> None:
        meta = found["metadata"]
        with self._lock:
            objects = self._held.get((found["kind"], meta["namespace"]), {})
            known = objects.get(meta["name"])
            if known is not None and known["metadata"]["uid"] == meta["uid"]:
                del objects[meta["name"]]

    def _list_again(self, kind: str) -> None:
        with self._lock:
            before = {scope: dict(objects) for scope, objects in self._held.items() if scope[0] == kind}
        labels = "" if kind == KIND else OURS
        found = [each for where in self.namespaces or ("",) for each in self.server.list(kind, where, labels)]
        for each in found:
            self._keep(kind, {**each, "kind": kind})
        self._remove_deleted(before, {(each["metadata"]["namespace"], each["metadata"]["name"]) for each in found})
        self._complete.add(kind)

    def _remove_deleted(
        self, before: Mapping[_Scope, Mapping[str, Manifest]], there: Iterable[tuple[str, str]]
    ) -> None:
        """Remove objects that were known before the list was made, are not in it, and have not changed since."""
        there = frozenset(there)
        with self._lock:
            for scope, objects in before.items():
                for name, known in objects.items():
                    if (scope[1], name) not in there and self._held[scope].get(name) is known:
                        del self._held[scope][name]

    def _recent_events(self, kind: str, namespace: str, labels: str, fields: str) -> Sequence[Manifest]:
        asked, found = self._events.get((namespace, fields), (float("-inf"), ()))
        if self.monotonic() - asked >= EVENT_SECONDS:
            found = self.server.list(kind, namespace, labels, fields)
            self._events[namespace, fields] = self.monotonic(), found
        return found


def _version(manifest: Manifest) -> int:
    return int(manifest["metadata"]["resourceVersion"])


def _without_unused_fields(kind: str, found: Manifest) -> Manifest:
    """The object without fields that reconciling does not need, as there may be thousands of pods."""
    meta = {key: value for key, value in found["metadata"].items() if key != "managedFields"}
    if kind == "Pod":
        found = {**found, "spec": {key: value for key, value in found.get("spec", {}).items() if key in _SCHEDULING}}
    return {**found, "metadata": meta}
