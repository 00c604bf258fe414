"""Lists a federation's objects, and leaves them without an owner."""

from typing import Any

from tests.integration.operator.world import World

KINDS = ("secrets", "configmaps", "persistentvolumeclaims", "services", "statefulsets", "networkpolicies")


def objects(world: World) -> dict[tuple[str, str], dict[str, Any]]:
    return {
        (kind, name): world.space.get(kind, name)
        for kind in KINDS
        for name in world.space.names(kind)
        if "demo" in name
    }


def orphan(world: World) -> None:
    """What a backup tool restores: all objects, without their owner references."""
    for kind, name in objects(world):
        world.space.patch(kind, name, {"metadata": {"ownerReferences": None}})
    world.space.delete("federations", "demo")
