"""Starts etcd, an API server and a few controllers on loopback, for tests and benchmarks."""

import functools
import json
import os
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import urllib3
import yaml

from metisfl_driver.cluster.crd import crd
from tests.support.loopback import free_port
from tests.support.waiting import HANG_SECONDS, eventually

BINARIES = Path(os.environ.get("KUBEBUILDER_ASSETS") or Path(sys.prefix) / "kubernetes" / "bin")
PROGRAMS = ("etcd", "kube-apiserver", "kube-controller-manager")
TOKEN = "admin-token"
OPERATOR_TOKEN = "operator-token"
RECONCILER_TOKEN = "reconciler-token"
"""Like OPERATOR_TOKEN, it has only the permissions of the chart's ClusterRole. Its requests are not audited."""
TOKENS = f"""\
{TOKEN},admin,admin,system:masters
{OPERATOR_TOKEN},operator,operator,operators
{RECONCILER_TOKEN},reconciler,reconciler,operators
"""
CHART_ROLES = Path(__file__).parents[3] / "manifests" / "rbac" / "rbac.yaml"
AUDIT_POLICY = """
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [RequestReceived, ResponseStarted]
rules: [{level: Metadata, users: [operator]}, {level: Metadata, userGroups: ["system:serviceaccounts"]}, {level: None}]
"""

CRDS = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
CONTROLLERS = ("statefulset", "garbagecollector", "serviceaccount", "endpoint", "pvc-protection")


class RefusedError(Exception):
    """An answer other than success, with the server's own words."""

    def __init__(self, code: int, message: str) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code
        self.message = message


@dataclass
class Server:
    """An API server: its address, and the file that lets clients in."""

    url: str
    kubeconfig: Path
    ca: Path
    audit: Path | None = None
    """One line of JSON for each request of the user `operator` or of a service account."""

    def request(
        self,
        method: str,
        path: str,
        body: Any = None,
        content_type: str = "application/json",
        accept: str = "application/json",
    ) -> Any:
        """The decoded answer of a plain REST call; RefusedError for anything but success."""
        answer = self._connections.request(
            method,
            self.url + path,
            body=None if body is None else json.dumps(body).encode(),
            headers={"Authorization": f"Bearer {TOKEN}", "Content-Type": content_type, "Accept": accept},
        )
        if answer.status >= 300:
            raise RefusedError(answer.status, _message(answer.data))
        is_json = answer.headers.get("Content-Type", "").startswith("application/json")
        return json.loads(answer.data) if is_json else answer.data.decode()

    @functools.cached_property
    def _connections(self) -> urllib3.PoolManager:
        """They stay open, because a TLS handshake costs both sides more than a request."""
        return urllib3.PoolManager(ca_certs=str(self.ca), maxsize=4, retries=False, timeout=HANG_SECONDS)

    @functools.cached_property
    def minor(self) -> int:
        """34 for Kubernetes 1.34."""
        return int(self.request("GET", "/version")["minor"].rstrip("+"))

    @property
    def accepts_rules(self) -> bool:
        return self.minor >= 30

    def audited(self) -> list[dict[str, Any]]:
        """The requests that have ended. The server may be writing the last line."""
        return [json.loads(line) for line in self.audit.read_text().split("\n")[:-1]]

    def writes(self, path: str) -> Counter[str]:
        """How often each object below this path was written."""
        changes = (each for each in self.audited() if each["verb"] not in ("get", "list", "watch"))
        done = (
            each for each in changes if each["requestURI"].startswith(path) and each["responseStatus"]["code"] < 300
        )
        return Counter(each["objectRef"]["name"] for each in done)

    def ready(self) -> bool:
        try:
            return bool(self.request("GET", "/readyz") == "ok")
        except urllib3.exceptions.HTTPError, RefusedError:
            return False


def _message(body: bytes) -> str:
    try:
        return str(json.loads(body)["message"])
    except ValueError, KeyError, TypeError:
        return body.decode(errors="replace")


class Processes:
    """Children of the test run, stopped in reverse order."""

    def __init__(self, logs: Path) -> None:
        self._logs = logs
        self._running: list[subprocess.Popen[bytes]] = []

    def start(self, name: str, *command: str | Path) -> None:
        with (self._logs / f"{name}.log").open("wb") as log:
            # Go then collects garbage a third as often, and fewer of its threads spin on processors that tests need.
            environment = os.environ | {"GOGC": "300", "GOMAXPROCS": str(max(1, (os.cpu_count() or 1) // 2))}
            self._running.append(subprocess.Popen(list(map(str, command)), env=environment, stdout=log, stderr=log))

    def stop(self) -> None:
        for process in reversed(self._running):
            process.terminate()
            try:
                process.wait(10)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()


@contextmanager
def running_control_plane(home: Path) -> Iterator[Server]:
    """With the Federation CRD installed. It keeps its data in `home`, and continues from what is there."""
    etcd, apiserver, manager = (BINARIES / name for name in PROGRAMS)
    is_new = not (home / "etcd").exists()
    etcd_url, peer_url, port = f"http://127.0.0.1:{free_port()}", f"http://127.0.0.1:{free_port()}", free_port()
    subprocess.run(["openssl", "genrsa", "-out", home / "sa.key", "2048"], check=True, capture_output=True)
    (home / "tokens.csv").write_text(TOKENS)
    (home / "audit-policy.yaml").write_text(AUDIT_POLICY)
    server = Server(
        f"https://127.0.0.1:{port}", home / "kubeconfig", home / "pki" / "apiserver.crt", home / "audit.log"
    )
    server.kubeconfig.write_text(kubeconfig_text(server))
    processes = Processes(home)
    try:
        processes.start(
            "etcd", etcd, "--data-dir", home / "etcd", "--unsafe-no-fsync",
            "--listen-client-urls", etcd_url, "--advertise-client-urls", etcd_url,
            "--listen-peer-urls", peer_url, "--initial-advertise-peer-urls", peer_url,
            "--initial-cluster", f"default={peer_url}",
        )  # fmt: skip
        processes.start(
            "apiserver", apiserver, f"--etcd-servers={etcd_url}", f"--secure-port={port}",
            "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", f"--cert-dir={home / 'pki'}",
            f"--service-account-key-file={home / 'sa.key'}", f"--service-account-signing-key-file={home / 'sa.key'}",
            "--service-account-issuer=https://kubernetes.default.svc", f"--token-auth-file={home / 'tokens.csv'}",
            "--authorization-mode=RBAC", "--service-cluster-ip-range=10.97.0.0/16",
            "--enable-admission-plugins=OwnerReferencesPermissionEnforcement",  # As on OpenShift.
            f"--audit-policy-file={home / 'audit-policy.yaml'}", f"--audit-log-path={server.audit}",
        )  # fmt: skip
        eventually(server.ready, "the API server is ready")
        # The garbage collector looks for new resource types at its start, and then only every 30 s.
        if is_new:
            install(server, crd(rules=server.accepts_rules))
            _grant_operator_role(server)
        processes.start(
            "controller-manager", manager, f"--kubeconfig={server.kubeconfig}", "--leader-elect=false",
            f"--controllers={','.join(CONTROLLERS)}", "--secure-port=0", "--kube-api-qps=200",
            f"--service-account-private-key-file={home / 'sa.key'}", *(["--port=0"] if server.minor < 24 else []),
        )  # fmt: skip
        eventually(lambda: _exists(server, "serviceaccounts/default"), "the default service account")
        yield server
    finally:
        processes.stop()


def install(server: Server, definition: dict[str, Any]) -> None:
    """Create a CRD and wait until its objects can be written."""
    name = definition["metadata"]["name"]
    server.request("POST", CRDS, definition)

    def established() -> bool:
        conditions = server.request("GET", f"{CRDS}/{name}").get("status", {}).get("conditions") or []
        return any(c["type"] == "Established" and c["status"] == "True" for c in conditions)

    def served() -> bool:
        try:
            server.request("GET", "/apis/metisfl.dev/v1alpha1/namespaces/default/federations")
        except RefusedError:
            return False
        return True

    eventually(established, f"CRD {name} is established")
    eventually(served, f"{name} are served")


def _grant_operator_role(server: Server) -> None:
    """Give the group `operators` the rules of the chart's ClusterRole, under a name that no installation uses."""
    objects = {(each["kind"], each["metadata"]["name"]): each for each in yaml.safe_load_all(CHART_ROLES.read_text())}
    rbac, meta = "/apis/rbac.authorization.k8s.io/v1", {"name": "operators"}
    server.request(
        "POST", f"{rbac}/clusterroles", {"metadata": meta, "rules": objects["ClusterRole", "metisfl"]["rules"]}
    )
    binding = {"metadata": meta, "roleRef": {"kind": "ClusterRole", **meta}, "subjects": [{"kind": "Group", **meta}]}
    server.request("POST", f"{rbac}/clusterrolebindings", binding)


def _exists(server: Server, path: str) -> bool:
    try:
        server.request("GET", f"/api/v1/namespaces/default/{path}")
    except RefusedError:
        return False
    return True


def kubeconfig_text(server: Server, token: str = TOKEN) -> str:
    return yaml.safe_dump(
        {
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "metisfl-test",
            "clusters": [
                {"name": "c", "cluster": {"server": server.url, "certificate-authority": str(server.ca)}},
            ],
            "users": [{"name": "admin", "user": {"token": token}}],
            "contexts": [{"name": "metisfl-test", "context": {"cluster": "c", "user": "admin"}}],
        }
    )
