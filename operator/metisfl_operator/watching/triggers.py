"""Determines which federations need a pass after an object has changed."""

from metisfl.spec import KIND
from metisfl_operator.names import LABEL_FEDERATION
from metisfl_operator.reconcile.kueue.placement import LABEL_QUOTA
from metisfl_operator.resources.metadata import Manifest
from metisfl_operator.watching.object_cache import ObjectCache
from metisfl_operator.watching.queue import Key


def affected(cache: ObjectCache, before: Manifest | None, after: Manifest | None) -> set[Key]:
    """Return the affected federations. `before` is None for a new object, and `after` for a deleted one."""
    keys: set[Key] = set()
    for manifest in filter(None, (before, after)):
        namespace = manifest["metadata"]["namespace"]
        name = manifest["metadata"]["name"]
        labels = manifest["metadata"].get("labels", {})
        keys |= {(namespace, labels[key]) for key in (LABEL_FEDERATION, LABEL_QUOTA) if key in labels}
        if manifest["kind"] == KIND:
            groups = cache.known(KIND, namespace, {LABEL_FEDERATION: name})
            keys |= {(namespace, group["metadata"]["name"]) for group in groups}
            if not _is_status_update(before, after):
                keys.add((namespace, name))
    return keys


def _is_status_update(before: Manifest | None, after: Manifest | None) -> bool:
    """Return whether only the status has changed, which the operator writes. An edited spec changes the metadata."""
    if before is None or after is None or not after.get("status"):
        return False
    return bool(before["metadata"] | {"resourceVersion": ""} == after["metadata"] | {"resourceVersion": ""})
