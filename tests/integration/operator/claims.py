"""Reads and edits the volume claims of a federation."""

from typing import Any

from metisfl_operator.api_server.kube import KubeError
from tests.integration.operator.world import World

GROUPS: list[dict[str, Any]] = [{"name": "b"}, {"name": "a", "replicas": 2, "storage": {"size": "1024Mi"}}]
CLAIM = "metisfl-state-demo-a-0"


def request(size: str, **spec: Any) -> dict[str, Any]:
    return {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}, **spec}


def owners(world: World, claim: str) -> list[str]:
    found = world.space.find("persistentvolumeclaims", claim)
    return [r["uid"] for r in found["metadata"].get("ownerReferences", [])] if found else []


def again(world: World) -> None:
    """A takeover fails by design if Kubernetes changes an object at that moment. The operator then makes a new pass."""
    world.later()
    try:
        world.reconcile()
    except KubeError as error:
        if error.code != 409:
            raise
        world.reconcile()
