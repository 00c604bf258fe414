"""An upgrade keeps the egress rules of release 0.8.0 only where an installation may depend on them."""

import json

import pytest

from metisfl_operator import names
from tests.integration.operator.installation import CHART, own_values
from tests.integration.released.conftest import release_of  # noqa: F401 - a fixture
from tests.support.network_policies import Peer, admits

DNS = {"ports": [{"port": 53, "protocol": "UDP"}]}
API_SERVER = {"to": [{"ipBlock": {"cidr": "192.0.2.1/32"}}], "ports": [{"port": 6443}]}
REGISTRY = {"to": [{"ipBlock": {"cidr": "192.0.2.10/32"}}], "ports": [{"port": 443}]}
PODS = {"to": [{"podSelector": {}}]}
INTERNET = {"to": [{"ipBlock": {"cidr": "0.0.0.0/0", "except": ["192.0.2.0/24"]}}]}
TARGETS = {
    "API server": (Peer("192.0.2.1"), 6443),
    "controller": (Peer("10.0.0.2", "team", names.labels("f", names.CONTROLLER)), 8080),
    "web": (Peer("192.0.2.2"), 443),
}


def limit(space, name, *rules, **labels):
    spec = {"podSelector": {"matchLabels": labels}, "policyTypes": ["Egress"], "egress": list(rules)}
    space.create("networkpolicies", {"metadata": {"name": name}, "spec": spec})


def operator_pod(space):
    deployment = space.server.request("GET", f"/apis/apps/v1/namespaces/{space.name}/deployments/metisfl")
    return deployment["spec"]["template"]


def reached(space):
    policies = [space.get("networkpolicies", name) for name in space.names("networkpolicies")]
    operator = Peer("10.0.0.1", space.name, operator_pod(space)["metadata"]["labels"])
    return {name for name, target in TARGETS.items() if admits(policies, "egress", operator, *target)}


def allows_isolated_learners(space):
    variables = {each["name"]: each.get("value") for each in operator_pod(space)["spec"]["containers"][0]["env"]}
    return json.loads(variables["METISFL_NETWORK_POLICIES"]).get("allowIsolatedLearners")


@pytest.fixture
def upgrade(helm, namespace, release_of):  # noqa: F811
    """Installs release 0.8.0, and returns a function that upgrades it and returns the notes."""
    values = own_values(namespace.name)
    helm.install(release_of("0.8.0").folder / "charts" / "metisfl", "metisfl", values, namespace=namespace.name)
    return lambda **network: str(helm.upgrade(CHART, "metisfl", values | {"networkPolicies": network}))


def test_the_operator_keeps_its_access_until_the_administrator_sets_its_egress(namespace, upgrade):
    limit(namespace, "deny", DNS, PODS, INTERNET)
    limit(namespace, "registry", REGISTRY)
    for _ in range(2):
        notes = upgrade()
        assert (reached(namespace), allows_isolated_learners(namespace)) == (set(TARGETS), True)
        assert "keeps the operator's egress rules" in notes
        assert "lets the operator connect anywhere" in notes
        assert "allowIsolatedLearners=false" in notes

    limit(namespace, "operator", API_SERVER, **{"app.kubernetes.io/name": "metisfl-operator"})
    notes = upgrade(operatorEgress=[], allowIsolatedLearners=False)
    assert (reached(namespace), allows_isolated_learners(namespace)) == ({"API server", "controller"}, False)
    assert "connect anywhere" not in notes
    assert "keeps the operator's" not in notes


def test_limits_that_are_set_after_an_upgrade_hold(namespace, upgrade):
    limit(namespace, "others", API_SERVER, app="other")
    upgrade()
    limit(namespace, "deny")
    assert reached(namespace) == set()


def test_a_new_installation_widens_no_limit_and_neither_does_its_upgrade(helm, namespace):
    limit(namespace, "deny")
    helm.install(CHART, "metisfl", own_values(namespace.name), namespace=namespace.name)
    helm.upgrade(CHART, "metisfl", own_values(namespace.name))
    assert (reached(namespace), allows_isolated_learners(namespace)) == (set(), None)
