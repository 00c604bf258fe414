"""The known objects of one kind. Pure."""

import json
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

from metisfl_operator.names import LABEL_FEDERATION
from metisfl_operator.resources.metadata import Manifest

Name = tuple[str, str]
"""Namespace and name."""


class _Entry(NamedTuple):
    version: int
    federation: Name
    text: str
    """The object as JSON, which needs a fraction of the memory that its dictionaries need."""


def name_of(found: Manifest) -> Name:
    return found["metadata"]["namespace"], found["metadata"]["name"]


def version_of(found: Manifest) -> int:
    return int(found["metadata"]["resourceVersion"])


@dataclass
class ObjectStore:
    """Finds objects by their name, and by the federation in their label. Not thread-safe."""

    _entries: dict[Name, _Entry] = field(default_factory=dict)
    _by_federation: dict[Name, set[Name]] = field(default_factory=dict)

    def __len__(self) -> int:
        return len(self._entries)

    def get(self, name: Name) -> Manifest | None:
        entry = self._entries.get(name)
        return json.loads(entry.text) if entry else None

    def select(self, namespace: str, labels: dict[str, str]) -> list[Manifest]:
        """The objects that have these labels. An empty namespace means all namespaces."""
        names: Iterable[Name] = self._entries
        if namespace and LABEL_FEDERATION in labels:
            names = self._by_federation.get((namespace, labels[LABEL_FEDERATION]), ())
        candidates = (json.loads(self._entries[name].text) for name in sorted(names) if namespace in ("", name[0]))
        return [manifest for manifest in candidates if labels.items() <= manifest["metadata"].get("labels", {}).items()]

    def without_federation(self, namespace: str) -> list[Manifest]:
        """Return the objects of a namespace that have no federation in their labels."""
        return [json.loads(self._entries[name].text) for name in sorted(self._by_federation.get((namespace, ""), ()))]

    def versions(self, namespace: str) -> dict[Name, int]:
        """Return each object's version by its name. An empty namespace means all namespaces."""
        return {name: entry.version for name, entry in self._entries.items() if namespace in ("", name[0])}

    def is_newer(self, found: Manifest) -> bool:
        """Return whether this version is newer than the known one. Responses and events can arrive in any order."""
        known = self._entries.get(name_of(found))
        return known is None or known.version < version_of(found)

    def put(self, found: Manifest) -> Manifest | None:
        """Store an object, and return the one that it replaces."""
        meta = found["metadata"]
        name = name_of(found)
        before = self.pop(name)
        federation = meta["namespace"], meta.get("labels", {}).get(LABEL_FEDERATION, "")
        self._entries[name] = _Entry(version_of(found), federation, json.dumps(found, separators=(",", ":")))
        self._by_federation.setdefault(federation, set()).add(name)
        return before

    def pop(self, name: Name) -> Manifest | None:
        before = self.get(name)
        if before is not None:
            federation = self._entries.pop(name).federation
            self._by_federation[federation].remove(name)
            if not self._by_federation[federation]:
                del self._by_federation[federation]
        return before
