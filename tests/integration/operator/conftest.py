"""A real API server with the controllers that matter, without nodes: pods are made, and the tests play the kubelet.

The binaries are those of `make apiserver`, or of KUBEBUILDER_ASSETS.
"""

import os
import signal
import subprocess
import sys
import uuid
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import yaml
from helm_python import Config
from kubernetes import client, config

from metisfl_driver.cluster.crd import crd
from metisfl_operator.api_server.kube import KubeClient
from metisfl_operator.reconcile.reconciler import Reconciler
from metisfl_operator.settings import NetworkSettings, Settings
from tests.integration.operator.control_plane import (
    BINARIES,
    CRDS,
    OPERATOR_TOKEN,
    PROGRAMS,
    RECONCILER_TOKEN,
    RefusedError,
    Server,
    kubeconfig_text,
    running_control_plane,
)
from tests.integration.operator.world import Controller, World
from tests.support.loopback import free_port
from tests.support.waiting import HANG_SECONDS, eventually

_STOP = pytest.StashKey[Callable[[], None]]()


@pytest.hookimpl(trylast=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> None:
    """Stop the control plane when a worker leaves this folder, because even an idle one takes processor time. The scope
    `package` would do that, but a package named `operator` would shadow the standard library's module."""
    if nextitem is not None and nextitem.path.parent != item.path.parent and _STOP in item.config.stash:
        item.config.stash[_STOP]()


def need(binary: str) -> Path:
    """Path of a control-plane binary; the test is skipped (or fails, where a cluster is required) without it."""
    path = BINARIES / binary
    if not path.exists():
        reason = f"{binary} is not in {BINARIES}: run `make apiserver`, or set KUBEBUILDER_ASSETS"
        if os.environ.get("METISFL_REQUIRE_CLUSTER") == "1":
            pytest.fail(reason)
        pytest.skip(reason)
    return path


@pytest.fixture(scope="session")
def control_plane(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    """etcd, the API server and a few controllers, with the Federation CRD installed."""
    for program in PROGRAMS:
        need(program)
    with running_control_plane(tmp_path_factory.mktemp("control-plane")) as server:
        request.config.stash[_STOP] = partial(request._fixturedef.finish, request)
        yield server


@pytest.fixture(scope="session")
def judging_server(control_plane: Server) -> Server:
    """The control plane, where it judges rules in CEL."""
    if not control_plane.accepts_rules:
        pytest.skip(f"Kubernetes 1.{control_plane.minor} does not accept the rules in CEL")
    return control_plane


@pytest.fixture
def server_without_cel(control_plane: Server) -> Iterator[None]:
    """The control plane takes what breaks a rule across fields, as servers before 1.30 do: the operator judges it."""
    if not control_plane.accepts_rules:
        yield
        return
    _replace_type(control_plane, with_rules=False)
    yield
    _replace_type(control_plane, with_rules=True)


def _replace_type(server: Server, *, with_rules: bool) -> None:
    definition = crd(rules=with_rules)
    path = f"{CRDS}/{definition['metadata']['name']}"
    present = server.request("GET", path)["metadata"]["resourceVersion"]
    server.request("PUT", path, {**definition, "metadata": {**definition["metadata"], "resourceVersion": present}})
    invalid = {
        "apiVersion": "metisfl.dev/v1alpha1",
        "kind": "Federation",
        "metadata": {"name": "probe"},
        "spec": {
            "learner": {"entrypoint": "pkg.mod:Class"},
            "learnerGroups": [{"name": "a"}],
            "termination": {"targetMetric": {"name": "a"}},
        },
    }

    def is_refused() -> bool:
        try:
            server.request("POST", "/apis/metisfl.dev/v1alpha1/namespaces/default/federations?dryRun=All", invalid)
        except RefusedError as error:
            return error.code == 422
        return False

    eventually(lambda: is_refused() == with_rules, f"rules are {'judged' if with_rules else 'ignored'}")


@pytest.fixture(scope="session")
def api_client(control_plane: Server) -> Iterator[client.ApiClient]:
    """The official client, with all permissions."""
    with config.new_client_from_config(str(control_plane.kubeconfig)) as opened:
        yield opened


@pytest.fixture(scope="session")
def operator_client(control_plane: Server) -> Iterator[client.ApiClient]:
    """The official client, with the permissions that the chart gives the operator."""
    with config.new_client_from_config_dict(yaml.safe_load(kubeconfig_text(control_plane, RECONCILER_TOKEN))) as opened:
        yield opened


@dataclass
class Namespace:
    """A namespace of a test's own, and what tests do in it."""

    server: Server
    name: str

    def path(self, kind: str, name: str = "") -> str:
        groups = {
            "federations": "/apis/metisfl.dev/v1alpha1",
            "statefulsets": "/apis/apps/v1",
            "jobs": "/apis/batch/v1",
            "networkpolicies": "/apis/networking.k8s.io/v1",
            "poddisruptionbudgets": "/apis/policy/v1" if self.server.minor >= 21 else "/apis/policy/v1beta1",
        }
        return f"{groups.get(kind, '/api/v1')}/namespaces/{self.name}/{kind}" + (f"/{name}" if name else "")

    def create(self, kind: str, manifest: dict[str, Any]) -> dict[str, Any]:
        created: dict[str, Any] = self.server.request("POST", self.path(kind), manifest)
        return created

    def get(self, kind: str, name: str) -> dict[str, Any]:
        found: dict[str, Any] = self.server.request("GET", self.path(kind, name))
        return found

    def find(self, kind: str, name: str) -> dict[str, Any] | None:
        try:
            return self.get(kind, name)
        except RefusedError as error:
            if error.code != 404:
                raise
            return None

    def names(self, kind: str) -> list[str]:
        return sorted(item["metadata"]["name"] for item in self.server.request("GET", self.path(kind))["items"])

    def patch(self, kind: str, name: str, body: dict[str, Any], subresource: str = "") -> dict[str, Any]:
        path = self.path(kind, name) + (f"/{subresource}" if subresource else "")
        patched: dict[str, Any] = self.server.request("PATCH", path, body, "application/merge-patch+json")
        return patched

    def delete(self, kind: str, name: str, **options: Any) -> None:
        self.server.request("DELETE", self.path(kind, name), options or None)

    def events(self) -> list[tuple[str, str, str]]:
        """(type, reason, message) of the Federations' events, oldest first."""
        items = self.server.request("GET", self.path("events"))["items"]
        is_ours = [item for item in items if item["involvedObject"]["kind"] == "Federation"]
        is_ours.sort(key=lambda item: int(item["metadata"]["resourceVersion"]))
        return [(item["type"], item["reason"], item["message"]) for item in is_ours]

    def pod_says(self, name: str, **status: Any) -> None:
        """Play the kubelet: report this about a pod's only container."""
        pod = self.get("pods", name)
        container = pod["spec"]["containers"][0]
        running = "running" in status.get("state", {})
        report = {"name": container["name"], "image": container["image"], "imageID": "", "restartCount": 0}
        self.patch(
            "pods",
            name,
            {
                "status": {
                    "phase": "Running" if running else "Pending",
                    "conditions": [
                        {"type": "PodScheduled", "status": "True"},
                        {"type": "Ready", "status": "True" if running else "False"},
                    ],
                    "containerStatuses": [{**report, "ready": running, **status}],
                }
            },
            "status",
        )

    def pod_runs(self, name: str) -> None:
        self.pod_says(name, state={"running": {"startedAt": "2024-05-01T10:00:00Z"}})

    def pods(self, *names: str) -> None:
        """Wait until these pods, and no others, are there."""
        eventually(lambda: self.names("pods") == sorted(names), f"pods {sorted(names)}")


@pytest.fixture(name="free_port")
def _free_port() -> Callable[[], int]:
    return free_port


@pytest.fixture
def namespace(control_plane: Server) -> Namespace:
    """It is not deleted. Kubernetes would search it for every type of resource, which costs more than most tests."""
    name = f"t-{uuid.uuid4().hex[:8]}"
    control_plane.request("POST", "/api/v1/namespaces", {"metadata": {"name": name}})
    made = Namespace(control_plane, name)
    eventually(lambda: made.find("serviceaccounts", "default"), "the default service account")
    return made


@pytest.fixture
def helm(namespace: Any) -> Iterator[Config]:
    with Config(kubeconfig_path=namespace.server.kubeconfig, namespace=namespace.name) as opened:
        yield opened


@pytest.fixture
def world(namespace: Any, operator_client: client.ApiClient) -> World:
    controller = Controller()
    settings = Settings("example.test/controller:1", "example.test/learner:1", network=NetworkSettings())
    clock = [datetime(2024, 5, 1, 10, 0, 0, tzinfo=UTC)]
    now: Callable[[], datetime] = lambda: clock[0]  # noqa: E731
    reconciler = Reconciler(
        KubeClient.over(operator_client), controller, settings, now=now, monotonic=lambda: clock[0].timestamp()
    )
    return World(namespace, reconciler, controller, clock)


@pytest.fixture
def operator(control_plane: Server, tmp_path: Path) -> Any:
    """Runs the operator with the chart's role for some namespaces, until the `with` block ends."""
    kubeconfig = tmp_path / "operator.kubeconfig"
    kubeconfig.write_text(kubeconfig_text(control_plane, OPERATOR_TOKEN))

    @contextmanager
    def run(*namespaces: str, module: str = "metisfl_operator.main") -> Iterator[tuple[str, str]]:
        health = f"http://127.0.0.1:{free_port()}/healthz"
        log = tmp_path / "operator.log"
        environment = {
            **os.environ,
            "KUBECONFIG": str(kubeconfig),
            "METISFL_CONTROLLER_IMAGE": "example.test/controller:1",
            "METISFL_LEARNER_IMAGE": "example.test/learner:1",
            "METISFL_NAMESPACES": ",".join(namespaces),
            "METISFL_METRICS_PORT": str(metrics := free_port()),
        }
        chosen = [f"--namespace={namespace}" for namespace in namespaces] or ["--all-namespaces"]
        command = [sys.executable, "-m", "kopf", "run", f"--module={module}", "--standalone"]
        with log.open("ab") as output:
            process = subprocess.Popen(
                [*command, f"--liveness={health}", *chosen], env=environment, stdout=output, stderr=output
            )
        try:
            yield health, f"http://127.0.0.1:{metrics}/metrics"
        finally:
            process.send_signal(signal.SIGTERM)
            assert process.wait(HANG_SECONDS) == 0, log.read_text()[-4000:]
        assert "Traceback" not in log.read_text(), log.read_text()[-4000:]

    return run
