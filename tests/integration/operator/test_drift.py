"""Nothing is written, and no difference is shown, where two objects differ in spelling alone."""

import subprocess
from pathlib import Path
from typing import Any

import pytest

from metisfl_operator.watching.object_cache import ObjectCache
from tests.integration.operator.conftest import need
from tests.integration.operator.world import PODS, World
from tests.support.waiting import HANG_SECONDS

SPELLED: dict[str, Any] = {
    "resources": {"requests": {"cpu": "1000m", "memory": "0.25Gi"}, "limits": {"memory": "1024Mi", "cpu": 2}},
    "envFrom": [{"secretRef": {"name": "keys", "optional": False}}],
    "volumes": [{"name": "data", "emptyDir": {"sizeLimit": "0.5Gi"}}],
    "volumeMounts": [{"name": "data", "mountPath": "/data", "readOnly": False}],
}


def test_quantities_are_written_once(world: World) -> None:
    world.federate(
        learnerGroups=[{"name": "a", "replicas": 2, "storage": {"size": "0.25Gi"}, **SPELLED}, {"name": "b"}],
        controller={**SPELLED, "storage": {"size": "1024Mi"}},
    )
    world.reconcile()
    world.space.pods(*PODS)
    written: list[tuple[str, str]] = []
    kube = world.reconciler.kube
    world.reconciler.kube = _Watching(kube, written)
    world.later()
    world.reconcile()
    assert written == []
    world.space.patch("statefulsets", "demo-a", {"spec": {"replicas": 5}})
    world.later()
    world.reconcile()
    assert written == [("apply", "StatefulSet demo-a")], "what somebody has changed is still repaired"
    assert world.replicas()["demo-a"] == 2


class _Watching:
    """A `Kube` that notes what is written."""

    def __init__(self, kube: Any, written: list[tuple[str, str]]) -> None:
        self._kube, self._written = kube, written

    def __getattr__(self, name: str) -> Any:
        call = getattr(self._kube, name)
        if name not in ("apply", "overwrite", "create", "delete"):
            return call

        def noted(manifest: dict[str, Any]) -> Any:
            self._written.append((name, f"{manifest['kind']} {manifest['metadata']['name']}"))
            return call(manifest)

        return noted


@pytest.mark.parametrize("file", ["examples/digits/federation.yaml", "examples/attackers/federation.yaml"])
def test_the_same_file_again_changes_nothing(control_plane: Any, namespace: Any, file: str) -> None:
    """`kubectl apply` compares lists as a whole, so an item may hold nothing that the file does not."""
    root = Path(__file__).parents[3]

    def apply() -> str:
        command = [need("kubectl"), "--kubeconfig", control_plane.kubeconfig, "-n", namespace.name, "apply", "-f", file]
        return subprocess.run(
            command, cwd=root, capture_output=True, text=True, check=True, timeout=HANG_SECONDS
        ).stdout

    assert "created" in apply()
    assert [line.rpartition(" ")[2] for line in apply().splitlines()] == ["unchanged"] * len(apply().splitlines())


def test_the_cache_lists_once_and_follows_the_watch(world: World) -> None:
    """Looks through the operator's memory make what looks at the API server itself make."""
    world.reconciler.kube = cache = ObjectCache(world.reconciler.kube, (world.space.name,))
    world.start()
    assert world.replicas() == {"demo-a": 2, "demo-b": 1, "demo-controller": 1}
    world.space.delete("statefulsets", "demo-a")
    world.later()
    world.reconcile()
    assert "demo-a" not in world.replicas(), "no event has reached the cache"
    cache.refresh()
    world.reconcile()
    assert world.replicas()["demo-a"] == 2
    found = world.space.get("statefulsets", "demo-b")
    world.space.delete("statefulsets", "demo-b")
    cache.receive({"type": "DELETED", "object": {**found, "kind": "StatefulSet"}})
    world.reconcile()
    assert world.replicas()["demo-b"] == 1
