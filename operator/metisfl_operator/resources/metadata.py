"""Metadata of a federation's objects: owner, labels, and a digest to detect outdated objects."""

import hashlib
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

from metisfl.spec import API_GROUP, API_VERSION, KIND

Manifest = dict[str, Any]

DIGEST_ANNOTATION = f"{API_GROUP}/digest"


@dataclass(frozen=True)
class Owner:
    """The Federation that an object belongs to. The object is deleted with it."""

    name: str
    namespace: str
    uid: str
    created: str = ""
    """Its creationTimestamp."""
    original_uid: str | None = None
    """Its UID before it was restored from a backup."""
    labels: Mapping[str, str] = field(default_factory=dict)
    """The labels that were chosen for all of its objects."""
    annotations: Mapping[str, str] = field(default_factory=dict)
    instance: str = ""
    """For a group: the ID with which its aggregator enrols. By default, that is the UID."""

    @property
    def identity(self) -> str:
        """The UID by which certificates, volumes and sites know the federation. A restore does not change it."""
        return self.original_uid or self.uid

    def reference(self) -> Manifest:
        return {
            "apiVersion": f"{API_GROUP}/{API_VERSION}",
            "kind": KIND,
            "name": self.name,
            "uid": self.uid,
            "controller": True,
            "blockOwnerDeletion": True,
        }


def metadata(owner: Owner, name: str, labels: Mapping[str, str]) -> Manifest:
    return {
        "name": name,
        "namespace": owner.namespace,
        "labels": dict(labels),
        "ownerReferences": [owner.reference()],
    }


def decorated(manifest: Manifest, labels: Mapping[str, str], annotations: Mapping[str, str]) -> Manifest:
    """An object or a pod template with more labels and annotations. Its own take precedence."""
    meta = dict(manifest["metadata"])
    if labels:
        meta["labels"] = {**labels, **meta.get("labels", {})}
    if annotations:
        meta["annotations"] = {**annotations, **meta.get("annotations", {})}
    return {**manifest, "metadata": meta}


def digest(content: object) -> str:
    """Return a short digest of JSON content, which is the same in every process."""
    text = json.dumps(content, sort_keys=True, separators=(",", ":"), ensure_ascii=True)
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def stamped(manifest: Manifest, owner: Owner) -> Manifest:
    """The manifest with the owner's chosen labels and annotations, and with its own digest as an annotation.

    If a newer manifest no longer sets a field, comparing it with the server's object does not show the difference, but
    the digest does.
    """
    manifest = decorated(manifest, owner.labels, owner.annotations)
    meta = manifest["metadata"]
    annotations = {**meta.get("annotations", {}), DIGEST_ANNOTATION: digest(manifest)}
    return {**manifest, "metadata": {**meta, "annotations": annotations}}
