"""Ends a federation's run, and reads the pods of its current edition."""

from typing import Any

from metisfl.api import FederationState
from tests.integration.operator.world import World

FROM_CONFIG_MAP = {"entrypoint": "pkg.mod:Class", "sourceRef": {"name": "code"}}


def pod_spec(world: World, workload: str) -> dict[str, Any]:
    spec: dict[str, Any] = world.space.get("statefulsets", workload)["spec"]["template"]["spec"]
    return spec


def look(world: World) -> None:
    world.later()
    world.reconcile()


def end(world: World, state: FederationState, reason: str) -> None:
    fields = {"current_round": 5, "committed_rounds": 5, "completion_time": world.clock[0]}
    world.controller.says(state, reason=reason, message="it is over", **fields)
    look(world)
