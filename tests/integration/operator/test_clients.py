"""The command line against a real API server: in a pod with the chart's role, and for logs of pods that are gone."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
import yaml
from click.testing import CliRunner
from helm_python import Chart

import metisfl
from metisfl.api import FederationState
from metisfl_cli.commands.pods import logs
from metisfl_cli.commands.status import status
from metisfl_driver.cluster import access
from metisfl_operator.api_server.kube import KubeClient, KubeError
from metisfl_operator.reconcile.kept_logs import BYTES_OF_EACH
from tests.integration.operator.installation import CHART
from tests.integration.operator.world import FEDERATION, World
from tests.support.waiting import eventually

RBAC = "/apis/rbac.authorization.k8s.io/v1/namespaces"


@pytest.fixture
def in_a_pod(namespace: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The files and variables of a pod whose ServiceAccount has the chart's role for clients, and no kubeconfig."""
    with Chart.load(CHART) as chart:
        rendered = chart.render({"namespaces": [namespace.name]}, name="metisfl", namespace=namespace.name)
    role = yaml.safe_load(rendered["metisfl/templates/client-role.yaml"])
    binding = {
        "metadata": {"name": "client"},
        "roleRef": {"kind": "Role", "name": "metisfl-client"},
        "subjects": [{"kind": "ServiceAccount", "name": "default", "namespace": namespace.name}],
    }
    namespace.server.request("POST", f"{RBAC}/{namespace.name}/roles", role)
    namespace.server.request("POST", f"{RBAC}/{namespace.name}/rolebindings", binding)
    token = namespace.server.request("POST", namespace.path("serviceaccounts", "default") + "/token", {"spec": {}})
    (folder := tmp_path / "serviceaccount").mkdir()
    (folder / "token").write_text(token["status"]["token"])
    (folder / "ca.crt").write_bytes(namespace.server.ca.read_bytes())
    (folder / "namespace").write_text(namespace.name)
    monkeypatch.setattr(access, "_SERVICE_ACCOUNT", folder)
    monkeypatch.setenv("KUBECONFIG", str(tmp_path / "no-kubeconfig"))
    monkeypatch.setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
    monkeypatch.setenv("KUBERNETES_SERVICE_PORT", str(urlsplit(namespace.server.url).port))
    monkeypatch.delenv("POD_NAMESPACE", raising=False)
    eventually(lambda: CliRunner().invoke(status).exit_code == 0, "the role is in force")
    return folder


def test_a_pod_submits_with_its_service_account(in_a_pod: Path, namespace: Any, tmp_path: Path) -> None:
    (project := tmp_path / "project").mkdir()
    spec = {**FEDERATION["spec"], "learner": {"entrypoint": "mine:Mine"}}
    (project / "federation.yaml").write_text(yaml.safe_dump({**FEDERATION, "spec": spec}))
    (project / "mine.py").write_text("class Mine: ...\n")
    submitted = metisfl.submit(project)
    assert namespace.names("federations") == ["demo"]
    code = namespace.get("configmaps", namespace.get("federations", "demo")["spec"]["learner"]["sourceRef"]["name"])
    assert [owner["name"] for owner in code["metadata"]["ownerReferences"]] == ["demo"]
    assert "demo" in CliRunner().invoke(status).output
    assert CliRunner().invoke(status, ["-n", "default"]).exit_code == 1
    submitted.suspend()
    submitted.delete()
    assert namespace.names("federations") == []


def test_a_kubeconfig_wins_in_a_pod(in_a_pod: Path, namespace: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("KUBECONFIG", str(namespace.server.kubeconfig))
    assert access.connect(None, None).context == "metisfl-test"


def test_a_pod_without_a_token_is_told_what_to_set(in_a_pod: Path) -> None:
    (in_a_pod / "token").unlink()
    assert "automountServiceAccountToken" in CliRunner().invoke(status).output


def test_logs_outlast_the_pods(in_a_pod: Path, world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    read = []

    def log(_: KubeClient, namespace: str, pod: str, query: Mapping[str, str]) -> bytes:
        """There is no kubelet to ask."""
        read.append(pod)
        if pod == "demo-b-0":
            raise KubeError(500, "the node does not answer")
        lines = [f"{pod} {'before' if 'previous' in query else 'now'} {number} {'é' * 200}\n" for number in range(200)]
        return "".join(lines).encode()

    def printed(*arguments: str) -> str:
        return CliRunner().invoke(logs, ["demo", "--learner", *arguments]).output

    monkeypatch.setattr(KubeClient, "log", log)
    world.start()
    world.space.pod_says("demo-a-1", restartCount=1, state={"running": {}})
    labels = world.space.get("pods", "demo-a-0")["metadata"]["labels"] | {"metisfl.dev/group": "site"}
    pod = {"containers": [{"name": "learner", "image": "x"}], "automountServiceAccountToken": False}
    world.space.create("pods", {"metadata": {"name": "site-0", "labels": labels}, "spec": pod})
    world.space.pod_runs("site-0")
    assert read == []
    world.controller.says(FederationState.FAILED, reason="QuorumNotReached")
    world.later()
    world.reconcile()
    world.space.pods("demo-controller-0", "site-0")
    world.later()
    world.reconcile()
    assert sorted(read) == ["demo-a-0", "demo-a-1", "demo-a-1", "demo-b-0"]

    kept = printed("a-0")
    assert BYTES_OF_EACH / 2 < len(kept.encode()) <= BYTES_OF_EACH
    assert all(line.startswith("demo-a-0 now ") for line in kept.splitlines())
    assert printed("a-1", "--previous", "--tail=1") == f"demo-a-1 before 199 {'é' * 200}\n"
    assert "there is no pod" in printed("b-0")
    assert world.space.get("secrets", "demo--logs")["metadata"]["ownerReferences"][0]["uid"] == world.controller.uid

    role = f"{RBAC}/{world.space.name}/roles/metisfl-client"
    rules = [rule for rule in world.space.server.request("GET", role)["rules"] if "pods/log" not in rule["resources"]]
    world.space.server.request("PATCH", role, {"rules": rules}, "application/merge-patch+json")
    eventually(lambda: "forbidden" in printed("a-0"), "the command needs the right to read the logs of pods")
