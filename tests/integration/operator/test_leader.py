"""Only one replica of the operator writes, and another one takes over when it stops."""

from dataclasses import replace

import pytest

from metisfl_operator.api_server.kube import KubeClient, KubeError
from metisfl_operator.election.lease import DURATION_SECONDS, HELD_SECONDS, Lease
from tests.integration.operator.installation import CHART, own_values, replica
from tests.integration.operator.world import FEDERATION
from tests.support.waiting import eventually


@pytest.fixture
def leases(world, api_client):
    meta = {"namespace": world.space.name, "name": "metisfl"}
    return [Lease(KubeClient.over(api_client), meta, name, world.reconciler.monotonic) for name in "abc"]


def elect(*leases):
    for lease in leases:
        lease.acquire_or_renew()
    return [lease.identity for lease in leases if lease.is_held()]


def test_a_silent_leader_stops_writing_before_another_one_begins(world, leases, api_client):
    a, b, c = leases
    for _ in range(10):
        world.later(5)
        assert elect(a, b, c) == ["a"]
    world.later(HELD_SECONDS)
    world.federate()
    world.reconciler.kube = replace(KubeClient.over(api_client), may_write=a.is_held)
    with pytest.raises(KubeError, match="not the leader"):
        world.reconcile()
    assert not world.space.find("secrets", "demo-ca")
    assert elect(b, c) == []
    world.later(DURATION_SECONDS - HELD_SECONDS)
    assert elect(b, a, c) == elect(a, b, c) == ["b"]


def test_a_released_lease_is_taken_at_once(leases):
    a, b, c = leases
    assert elect(a, b, c) == ["a"]
    c.release()
    assert elect(b, a) == ["a"]
    a.release()
    assert elect(b, a, c) == ["b"]


def test_the_leader_continues_after_an_outage_and_after_a_restart(world, leases):
    a, b, _ = leases
    assert elect(a, b) == ["a"]
    world.later(120)
    assert elect(a, b) == ["a"]
    assert elect(b, replace(a)) == ["a"]


@pytest.mark.slow
def test_no_secret_is_written_twice_when_the_leader_is_killed(helm, namespace, tmp_path):
    server, names = namespace.server, [f"f{number}" for number in range(10)]
    helm.install(CHART, "metisfl", own_values(namespace.name) | {"replicas": 2}, namespace=namespace.name)
    with replica(server, namespace.name, tmp_path) as one, replica(server, namespace.name, tmp_path) as two:
        leader = eventually(lambda: next((each for each in (one, two) if each.has_led()), None), "a leader")
        standby = two if leader is one else one
        eventually(lambda: standby.total("metisfl_operator_reconciles_total") == 0, "the other replica")
        for name in names:
            namespace.create("federations", FEDERATION | {"metadata": {"name": name}})
        eventually(lambda: namespace.find("secrets", "f0-ca"), "the first certificates")
        leader.process.kill()
        assert not standby.has_led()
        assert standby.total("metisfl_operator_federations") == 0
        eventually(lambda: all("status" in namespace.get("federations", name) for name in names), "the takeover")
    writes = server.writes(namespace.path("secrets"))
    assert list(writes.values()) == [1] * 6 * len(names)
    lease = server.request("GET", f"/apis/coordination.k8s.io/v1/namespaces/{namespace.name}/leases/metisfl")
    assert "holderIdentity" not in lease["spec"]
