"""The operator as it is deployed, with the rights of the chart's Role for one namespace and no others."""

from pathlib import Path
from typing import Any

import yaml
from kubernetes import config

from metisfl.api import FederationState, GlobalModel
from metisfl_operator.api_server.kube import KubeClient
from tests.integration.operator.claims import again, owners
from tests.integration.operator.control_plane import kubeconfig_text
from tests.integration.operator.installation import CHART, own_values, replica
from tests.integration.released.conftest import release_of  # noqa: F401 - a fixture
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


def test_an_upgrade_keeps_the_model_that_the_role_of_0_11_0_could_not_keep(helm, world, release_of):  # noqa: F811
    space, claim = world.space, "demo-controller"
    helm.install(
        release_of("0.11.0").folder / "charts" / "metisfl", "metisfl", own_values(space.name), namespace=space.name
    )
    world.start()
    token = space.server.request("POST", space.path("serviceaccounts", "metisfl") + "/token", {"spec": {}})
    kubeconfig = yaml.safe_load(kubeconfig_text(space.server, token["status"]["token"]))
    world.reconciler.kube = KubeClient.over(config.new_client_from_config_dict(kubeconfig))
    model = GlobalModel(version=5, sha256="5" * 64, location="m", bytes=1)
    world.controller.says(FederationState.COMPLETE, global_model=model, completion_time=world.clock[0])
    again(world)
    assert owners(world, claim) == [world.controller.uid]

    helm.upgrade(CHART, "metisfl", own_values(space.name))
    world.controller.document = None
    eventually(lambda: again(world) or not owners(world, claim), "the new role is in force")
    space.delete("federations", "demo")
    eventually(lambda: not space.names("statefulsets"), "the garbage collector")
    assert "deletionTimestamp" not in space.get("persistentvolumeclaims", claim)["metadata"]
