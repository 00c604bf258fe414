"""When a federation gets its next pass: after a time that depends on its state, or after a change."""

import pytest

from metisfl.api import FederationState
from metisfl_operator.api_server import kube
from metisfl_operator.watching.object_cache import FOREIGN_SECONDS, ObjectCache
from metisfl_operator.watching.triggers import affected


@pytest.mark.parametrize("end", [FederationState.COMPLETE, FederationState.FAILED])
def test_only_federations_with_pods_are_polled(world, end):
    world.start()
    assert world.rest_seconds() == 5
    world.controller.says(end, completion_time=world.clock[0])
    assert world.rest_seconds() == 60
    world.edit(suspend=True)
    assert world.next_pass_seconds() == 5
    world.space.pods()
    assert world.rest_seconds() >= 5 * 3600


def test_an_idle_federation_renews_its_certificates_in_time(world):
    world.federate(suspend=True, security={"tls": {"bootstrapSeconds": 600}})
    began = world.clock[0]
    world.reconcile()
    first = world.space.get("secrets", "demo-a-bootstrap")["data"]
    while world.space.get("secrets", "demo-a-bootstrap")["data"] == first:
        assert (world.clock[0] - began).total_seconds() < 600
        world.later(world.next_pass_seconds())


@pytest.fixture
def cache(world, monkeypatch):
    monkeypatch.setattr(kube, "PAGE_SIZE", 2)
    return ObjectCache(world.reconciler.kube, (world.space.name,), world.reconciler.monotonic)


def test_a_list_requests_passes_for_what_the_watches_have_missed(world, cache):
    def requested():
        keys = set()
        cache.on_change = lambda before, after: keys.update(affected(cache, before, after))
        cache.refresh(["Federation", "Secret"])
        return sorted(name for _, name in keys)

    world.federate(suspend=True, learnerGroups=[{"name": "a", "replicas": 2, "aggregator": {"learners": 2}}])
    world.reconcile()
    assert requested() == ["demo", "demo-a-0", "demo-a-1"]
    assert requested() == []
    world.space.delete("secrets", "demo-controller-tls")
    assert requested() == ["demo"]
    world.space.patch("federations", "demo", {"status": {"currentRound": 2}}, "status")
    assert requested() == ["demo-a-0", "demo-a-1"]
    world.space.patch("federations", "demo-a-0", {"metadata": {"labels": {"a": "b"}}})
    assert requested() == ["demo", "demo-a-0"]


def test_objects_of_users_are_read_again_after_a_minute(world, cache):
    world.space.create("configmaps", {"metadata": {"name": "code"}, "data": {"a": "1"}})
    cache.peek("ConfigMap", world.space.name, "code")
    world.space.patch("configmaps", "code", {"data": {"a": "2"}})
    assert cache.peek("ConfigMap", world.space.name, "code")["data"] == {"a": "1"}
    world.later(FOREIGN_SECONDS)
    assert cache.peek("ConfigMap", world.space.name, "code")["data"] == {"a": "2"}
