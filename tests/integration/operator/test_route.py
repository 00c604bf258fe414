"""The answer of a Gateway becomes a condition of the Federation. The test plays the Gateway."""

from collections.abc import Iterator

import pytest

from metisfl_operator.watching.object_cache import ObjectCache
from tests.integration.operator.control_plane import CRDS, Server, install
from tests.integration.operator.world import World
from tests.support.waiting import eventually

GROUP = "gateway.networking.k8s.io"
DEFINITION = f"tlsroutes.{GROUP}"


@pytest.fixture
def tls_routes(control_plane: Server) -> Iterator[None]:
    """The cluster has the kind TLSRoute. It is removed again, because another test needs a cluster without it."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    version = {"name": "v1", "served": True, "storage": True, "schema": schema, "subresources": {"status": {}}}
    names = {"kind": "TLSRoute", "plural": "tlsroutes"}
    definition = {
        "metadata": {"name": DEFINITION, "annotations": {"api-approved.kubernetes.io": "unapproved, for a test"}},
        "spec": {"group": GROUP, "scope": "Namespaced", "names": names, "versions": [version]},
    }

    def is_served() -> bool:
        return any(group["name"] == GROUP for group in control_plane.request("GET", "/apis")["groups"])

    install(control_plane, definition)
    eventually(is_served, "TLSRoutes are served")
    yield
    control_plane.request("DELETE", f"{CRDS}/{DEFINITION}")
    eventually(lambda: not is_served(), "TLSRoutes are gone")


def test_the_condition_follows_the_gateway(tls_routes: None, world: World) -> None:
    path = f"/apis/{GROUP}/v1/namespaces/{world.space.name}/tlsroutes/demo--sites/status"

    def gateway_says(status: str, reason: str) -> None:
        condition = {"type": "Accepted", "status": status, "reason": reason, "message": "its own words"}
        parents = [{"parentRef": {"name": "public"}, "conditions": [condition]}]
        world.space.server.request("PATCH", path, {"status": {"parents": parents}}, "application/merge-patch+json")

    def after_a_pass() -> tuple[str, str, str]:
        world.reconcile()
        return world.condition("RouteAccepted")

    world.start(controller={"expose": {"type": "Gateway", "host": "fl.example.org", "gateway": {"name": "public"}}})
    # From here on, the routes come from the operator's cache, which no watch updates.
    cache = world.reconciler.kube = ObjectCache(world.reconciler.kube, (world.space.name,))
    assert after_a_pass()[:2] == ("False", "WaitingForGateway")

    gateway_says("False", "NoMatchingListenerHostname")
    status, reason, message = after_a_pass()
    assert (status, reason) == ("False", "NoMatchingListenerHostname")
    assert message.endswith(".metisfl.internal: NoMatchingListenerHostname: its own words")
    assert ("Warning", reason, message) in world.space.events()
    assert world.condition("Progressing")[:2] == ("True", "Training")

    gateway_says("True", "Accepted")
    assert after_a_pass()[:2] == ("True", "RouteAccepted")
    cache.refresh()
    gateway_says("False", "NotAllowedByListeners")
    cache.refresh()
    assert after_a_pass()[:2] == ("False", "NotAllowedByListeners")

    world.edit(controller={"expose": None})
    cache.refresh()
    world.reconcile()
    assert "RouteAccepted" not in [condition["type"] for condition in world.status()["conditions"]]
