"""With the chart value `namespaces`, a namespace that the operator cannot use does not affect the others."""

from dataclasses import replace

from tests.integration.operator.installation import CHART, own_values, replica
from tests.integration.operator.world import FEDERATION
from tests.support.waiting import eventually


def test_a_refused_namespace_is_reported_and_served_again(helm, namespace, tmp_path):
    server = namespace.server
    other = replace(namespace, name=f"{namespace.name}-b")
    server.request("POST", "/api/v1/namespaces", {"metadata": {"name": other.name}})
    values = own_values(namespace.name) | {"namespaces": [other.name, namespace.name]}
    helm.install(CHART, "metisfl", values, namespace=namespace.name)
    bindings = f"/apis/rbac.authorization.k8s.io/v1/namespaces/{other.name}/rolebindings"
    binding = server.request("GET", f"{bindings}/metisfl")
    server.request("DELETE", f"{bindings}/metisfl")
    for space in (namespace, other):
        space.create("federations", FEDERATION | {"spec": FEDERATION["spec"] | {"suspend": True}})

    with replica(server, namespace.name, tmp_path) as operator:
        refused = f'metisfl_operator_namespace_refused{{federation_namespace="{other.name}"}}'
        eventually(lambda: "status" in namespace.get("federations", "demo"), "the first namespace is served")
        eventually(lambda: operator.total(refused) == 1, "the metric")
        assert operator.total("metisfl_operator_namespace_refused") == 1
        assert "status" not in other.get("federations", "demo")

        server.request("POST", bindings, binding | {"metadata": {"name": "metisfl"}})
        eventually(lambda: "status" in other.get("federations", "demo"), "the second namespace is served")
        assert operator.total(refused) == 0
        eventually(lambda: operator.total('metisfl_operator_federations{state="suspended"}') == 2, "its watch")
        assert operator.total('metisfl_operator_reconciles_total{result="error"}') == 0
    assert operator.log.read_text().count("is not served") == 1
