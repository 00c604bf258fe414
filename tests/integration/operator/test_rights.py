"""The operator as it is deployed, with the rights of the chart's Role for one namespace and no others."""

from pathlib import Path
from typing import Any

from tests.integration.operator.installation import CHART, own_values, replica
from tests.support.waiting import eventually

FEDERATION: dict[str, Any] = {
    "apiVersion": "metisfl.dev/v1alpha1",
    "kind": "Federation",
    "metadata": {"name": "demo"},
    "spec": {
        "learner": {"entrypoint": "pkg.mod:Class"},
        "learnerGroups": [{"name": "a"}],
        "controller": {"protectFromEviction": True, "storage": {"retain": True}},
    },
}


def test_the_charts_role_is_all_that_the_operator_needs(helm: Any, namespace: Any, tmp_path: Path) -> None:
    helm.install(CHART, "metisfl", own_values(namespace.name), namespace=namespace.name)
    with replica(namespace.server, namespace.name, tmp_path) as operator:
        namespace.create("federations", FEDERATION)
        eventually(lambda: namespace.names("statefulsets") == ["demo-a", "demo-controller"], "the workloads")
        eventually(lambda: namespace.get("federations", "demo").get("status"), "a status")
        assert "demo-controller" in namespace.names("poddisruptionbudgets")
        assert namespace.names("networkpolicies") == ["demo--learners", "demo-controller", "metisfl-ingress"]
        namespace.patch("federations", "demo", {"spec": {"learnerGroups": [{"name": "b"}], "suspend": True}})
        eventually(lambda: namespace.names("statefulsets") == ["demo-b", "demo-controller"], "a group is pruned")
        eventually(lambda: "Suspended" in [event[1] for event in namespace.events()], "an event")
    refused = [line for line in operator.log.read_text().splitlines() if "forbidden" in line.lower()]
    assert refused == []
    assert "Unresolved" not in operator.log.read_text(), "Kueue is optional"
