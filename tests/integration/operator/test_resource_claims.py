"""Pods claim GPUs through dynamic resource allocation."""

from datetime import datetime

import pytest

from metisfl_operator.api_server.kube import KubeClient

OWN = {"name": "gpu", "resourceClaimTemplateName": "one-gpu"}
SHARED = {"name": "link", "resourceClaimName": "link.example"}


@pytest.fixture
def _allocation(control_plane):
    if control_plane.minor < 34:
        pytest.skip(f"Kubernetes 1.{control_plane.minor} has no dynamic resource allocation")


@pytest.mark.usefixtures("_allocation")
def test_a_container_gets_all_claims_unless_it_chooses_some(world):
    chosen = {"claims": [{"name": "gpu", "request": "first"}]}
    groups = [
        {"name": "a", "resourceClaims": [OWN, SHARED]},
        {"name": "b", "resourceClaims": [OWN, SHARED], "resources": chosen},
    ]
    world.federate(learnerGroups=groups)
    world.reconcile()
    world.space.pods("demo-a-0", "demo-b-0", "demo-controller-0")
    a, b, controller = (world.space.get("pods", f"demo-{name}-0")["spec"] for name in ("a", "b", "controller"))
    assert a["resourceClaims"] == b["resourceClaims"] == [OWN, SHARED]
    assert a["containers"][0]["resources"] == {
        "claims": [{"name": "gpu"}, {"name": "link"}],
        "requests": {"cpu": "50m", "memory": "512Mi"},
    }
    assert b["containers"][0]["resources"] == chosen
    assert "resourceClaims" not in controller

    before = world.written_by_the_operator()
    world.later()
    world.reconcile()
    assert world.written_by_the_operator() == before

    world.edit(learnerGroups=[{"name": "a"}, groups[1]])
    world.reconcile()
    pod = world.space.get("statefulsets", "demo-a")["spec"]["template"]["spec"]
    assert "resourceClaims" not in pod
    assert "claims" not in pod["containers"][0]["resources"]


@pytest.mark.usefixtures("_allocation")
def test_a_pod_that_the_scheduler_ignores_names_what_its_claims_need(world):
    world.federate(learnerGroups=[{"name": "a", "resourceClaims": [OWN, SHARED]}])
    world.reconcile()
    world.space.pods("demo-a-0", "demo-controller-0")
    world.clock[0] = datetime.fromisoformat(world.space.get("pods", "demo-a-0")["metadata"]["creationTimestamp"])
    world.later(30)
    world.reconcile()
    _, reason, message = world.condition("LearnersReady")
    assert reason == "NotScheduled"
    assert "the ResourceClaimTemplate one-gpu and the ResourceClaim link.example" in message


def test_on_an_older_cluster_no_learner_starts_without_its_gpu(world, control_plane, monkeypatch):
    if control_plane.minor >= 34:
        monkeypatch.setattr(KubeClient, "serves", lambda _self, _kind: False)
    world.federate(learnerGroups=[{"name": "a", "resourceClaims": [OWN]}])
    world.reconcile()
    _, reason, message = world.condition("Progressing")
    assert reason == "ApplyRejected"
    assert "StatefulSet demo-a: resourceClaims needs" in message
    assert "demo-a" not in world.replicas()
