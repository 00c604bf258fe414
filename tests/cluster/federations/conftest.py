"""The operator, installed once by its chart, and what tests do with federations in real pods."""

import base64
import copy
import fcntl
import functools
import json
import os
import re
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
import yaml
from helm_python import Chart, Config

from metisfl.api import FederationDocument, RoundDocument
from metisfl.api.access import TOKEN_FILE, token_headers
from metisfl_driver.cluster.access import Cluster, connect
from tests.support.no_masks import declining_masks
from tests.support.sharing import Shared
from tests.support.waiting import eventually

ROOT = Path(__file__).resolve().parents[3]
RELEASE, RELEASE_NAMESPACE = "metisfl", "metisfl-system"
OTHER_SESSION_SECONDS = 1200
KINDS = "statefulsets,services,configmaps,persistentvolumeclaims,pods,federations.metisfl.dev"


@functools.cache
def _connection(kubeconfig: Path) -> Cluster:
    return connect(None, None, kubeconfig)


@dataclass(frozen=True)
class Lab:
    """One namespace with federations in it. `kubectl` fails the test with its own words.

    What tests poll is read through an open connection: each start of kubectl takes a tenth of a second from the pods.
    """

    kubectl: Any
    namespace: str

    def apply(self, federation: dict[str, Any]) -> None:
        self.kubectl("apply", "-n", self.namespace, "-f", "-", input=json.dumps(federation))

    def federation(self, name: str) -> dict[str, Any]:
        found: dict[str, Any] = self._get(f"federations/{name}", api="/apis/metisfl.dev/v1alpha1")
        return found

    def status(self, name: str) -> dict[str, Any]:
        found: dict[str, Any] = self.federation(name).get("status", {})
        return found

    def condition(self, name: str, kind: str) -> tuple[str, str, str]:
        """Status, reason and message; empty while there is no such condition."""
        for condition in self.status(name).get("conditions", []):
            if condition["type"] == kind:
                return condition["status"], condition["reason"], condition["message"]
        return "", "", ""

    def controller(self, name: str) -> FederationDocument:
        return FederationDocument.model_validate(self._ask(name, "v1/federation"))

    def rounds(self, name: str) -> list[RoundDocument]:
        return [RoundDocument.model_validate(entry) for entry in self._ask(name, "v1/rounds?limit=1000")]

    def audit(self, name: str) -> list[dict[str, Any]]:
        entries: list[dict[str, Any]] = self._ask(name, "v1/audit?limit=1000")
        return entries

    def edit(self, name: str, **spec: Any) -> None:
        self.kubectl("patch", "mfed", name, "-n", self.namespace, "--type=merge", "-p", json.dumps({"spec": spec}))

    def delete(self, name: str) -> None:
        """Deletes a Federation as users do, which keeps a volume with a model."""
        self.kubectl("delete", "mfed", name, "-n", self.namespace, "--timeout=60s", timeout=70)

    def discard(self, name: str) -> None:
        """Deletes a Federation and its volume, without waiting for its pods."""
        objects = (f"mfed/{name}", f"pvc/{name}-controller")
        self.kubectl("delete", *objects, "-n", self.namespace, "--ignore-not-found", "--wait=false")

    def left(self, name: str) -> list[str]:
        """What is still there of a federation."""
        selector = f"metisfl.dev/federation={name}"
        text = self.kubectl("get", KINDS, "-n", self.namespace, "-l", selector, "-o", "name", "--ignore-not-found")
        return list(text.split())

    def pods(self, name: str) -> list[str]:
        found = self._get("pods", query={"labelSelector": f"metisfl.dev/federation={name}"})
        return [pod["metadata"]["name"] for pod in found["items"]]

    def kill(self, pod: str) -> None:
        """As `kill -9` would: no time to say goodbye."""
        self.kubectl("delete", "pod", pod, "-n", self.namespace, "--force", "--grace-period=0", "--wait=false")

    def metisfl(self, *arguments: str) -> str:
        """What the command prints, also if it fails."""
        command = [sys.executable, "-m", "metisfl", *arguments, "-n", self.namespace]
        environment = os.environ | {"KUBECONFIG": str(self.kubectl.kubeconfig)}
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=300, check=False)
        return done.stdout + done.stderr

    def events(self, name: str) -> list[tuple[str, str, str]]:
        """(type, reason, message) of a Federation's events."""
        fields = f"involvedObject.kind=Federation,involvedObject.name={name}"
        text = self.kubectl("get", "events", "-n", self.namespace, f"--field-selector={fields}", "-o", "json")
        return [(item["type"], item["reason"], item["message"]) for item in json.loads(text)["items"]]

    def until(self, what: str, probe: Callable[[], Any], seconds: float = 120) -> Any:
        """The first truthy answer; fails with the state of the namespace when there is none in time."""
        return eventually(probe, what, seconds, pause=0.5, state=self._state)

    def until_complete(self, name: str, seconds: float = 180) -> dict[str, Any]:
        self.until(f"{name} is complete", lambda: self.condition(name, "Complete")[0] == "True", seconds)
        return self.status(name)

    def _get(self, path: str, api: str = "/api/v1", **options: Any) -> Any:
        return _connection(self.kubectl.kubeconfig).get(f"{api}/namespaces/{self.namespace}/{path}", **options)

    def _ask(self, name: str, path: str) -> Any:
        """With the federation's token in a header, which kubectl cannot send through the API server."""
        token = base64.b64decode(self._get(f"secrets/{name}-api-token")["data"][TOKEN_FILE]).decode()
        return self._get(f"services/{name}-controller:http/proxy/{path}", headers=token_headers(token))

    def _state(self) -> str:
        parts = [
            self.kubectl("get", "mfed,pods", "-n", self.namespace, "-o", "wide"),
            self.kubectl("get", "mfed", "-n", self.namespace, "-o", "yaml"),
            self.kubectl("get", "events", "-n", self.namespace),
            self.kubectl("logs", "-n", RELEASE_NAMESPACE, f"deployment/{RELEASE}", "--tail=40"),
        ]
        return "\n".join(parts)


@dataclass(frozen=True)
class Operator:
    """The operator's release. A test that changes it puts it back."""

    helm: Config
    chart: Chart
    values: Mapping[str, Any]

    def install(self) -> None:
        self.helm.install(
            self.chart,
            RELEASE,
            dict(self.values),
            namespace=RELEASE_NAMESPACE,
            create_namespace=True,
            wait="watcher",
            timeout=180,
        )

    def upgrade(self, **values: Any) -> None:
        """To the values of the session, and these."""
        self.helm.upgrade(self.chart, RELEASE, {**self.values, **values}, wait="watcher", timeout=180)

    def uninstall(self) -> None:
        """Also what an earlier session left that was ended half-way."""
        if any(release["name"] == RELEASE for release in self.helm.list()):
            # The newer way of waiting waits for the resource type as well, which is kept.
            self.helm.uninstall(RELEASE, wait="legacy", timeout=120)


@pytest.fixture(scope="session")
def installed_images(cluster: Any, images: Mapping[str, str], shared: Shared) -> Mapping[str, str]:
    """In hack/cluster, the images get the names of a registry, so that no command finds them by its defaults."""
    if not cluster.is_ours:
        return images
    renamed = {role: f"registry.test/team/metisfl-{role}:1" for role in images}
    ctr = ["ctr", "-a", str(cluster.kubeconfig.parent / "containerd.sock"), "-n", "k8s.io", "images", "tag", "--force"]

    def rename() -> str:
        return "".join(subprocess.check_output([*ctr, images[role], renamed[role]], text=True) for role in images)

    shared.once("renamed-images", rename)
    return renamed


@pytest.fixture(scope="session")
def operator(kubectl: Any, kubeconfig: Path, installed_images: Mapping[str, str], shared: Shared) -> Iterator[Operator]:
    """The chart, installed for the whole session; nothing of it is left afterwards."""
    values = {
        "images": {**installed_images, "pullPolicy": "IfNotPresent"},
        "logFormat": "text",
        "networkPolicies": {"allowIsolatedLearners": True},
    }
    with (
        Config(kubeconfig_path=kubeconfig, namespace=RELEASE_NAMESPACE) as helm,
        Chart.load(ROOT / "charts" / "metisfl") as chart,
    ):
        operator = Operator(helm, chart, values)
        with shared.using("operator", _installed(operator, kubectl)):
            yield operator


@contextmanager
def _installed(operator: Operator, kubectl: Any) -> Iterator[None]:
    with _only_session(kubectl.kubeconfig):
        operator.uninstall()
        # If the Helm command has installed another version of it, its fields would conflict.
        kubectl("delete", "crd", "federations.metisfl.dev", "--ignore-not-found", "--timeout=60s", timeout=70)
        operator.install()
        try:
            yield
        finally:
            operator.uninstall()
            kubectl("delete", "crd", "federations.metisfl.dev", "--timeout=60s", timeout=70)
            kubectl("delete", "namespace", RELEASE_NAMESPACE, "--timeout=120s", timeout=130)


@contextmanager
def _only_session(kubeconfig: Path) -> Iterator[None]:
    """A cluster has one operator: another session of these tests on this machine has to finish first."""
    with kubeconfig.with_suffix(".tests.lock").open("w") as lock:
        end = time.monotonic() + OTHER_SESSION_SECONDS
        while True:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError:
                if time.monotonic() > end:
                    pytest.fail(f"another session has been testing in this cluster for {OTHER_SESSION_SECONDS} s")
                time.sleep(1)
        yield


@pytest.fixture(scope="session")
def lab(operator: Operator, kubectl: Any, new_namespace: Any) -> Iterator[Lab]:
    """One namespace for a worker's tests, each with a federation of its own name: pods take their time to go."""
    with new_namespace() as name:
        yield Lab(kubectl, name)


@pytest.fixture(scope="session")
def other_lab(operator: Operator, kubectl: Any, new_namespace: Any) -> Iterator[Lab]:
    """A second namespace."""
    with new_namespace() as name:
        yield Lab(kubectl, name)


@pytest.fixture
def run(lab: Lab) -> Iterator[Callable[[dict[str, Any]], str]]:
    """Applies a Federation and answers its name; after the test it is deleted, without waiting for its pods."""
    names: list[str] = []

    def applied(federation: dict[str, Any]) -> str:
        lab.apply(federation)
        names.append(federation["metadata"]["name"])
        return names[-1]

    yield applied
    for name in names:
        lab.discard(name)


@pytest.fixture(scope="session")
def example() -> Callable[..., dict[str, Any]]:
    """A Federation of examples/, under another name and with parts of its spec replaced if so wished."""

    def load(folder: str, name: str | None = None, **spec: Any) -> dict[str, Any]:
        document: dict[str, Any] = yaml.safe_load((ROOT / "examples" / folder / "federation.yaml").read_text())
        document["metadata"]["name"] = name or document["metadata"]["name"]
        document["spec"].update(copy.deepcopy(spec))
        return document

    return load


@dataclass(frozen=True)
class Tiny:
    """Federations of tiny.py, each with a ConfigMap of the same name."""

    lab: Lab

    def code(self, name: str, **constants: object) -> None:
        """Creates or edits the ConfigMap, with other values for constants of the module."""
        text = Path(__file__).with_name("tiny.py").read_text()
        for constant, value in constants.items():
            text = re.sub(rf"^{constant} = .*$", f"{constant} = {value!r}", text, flags=re.MULTILINE)
        self.lab.apply({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"tiny.py": text}})

    def start(self, name: str, group: dict[str, Any], seconds: float = 0, **spec: Any) -> None:
        """With one group, named a. `seconds`: how long a training takes."""
        learner = _tiny_learner(name, seconds)
        spec = {"learner": learner, "learnerGroups": [{"name": "a", **group}], "termination": {"maxRounds": 2}, **spec}
        spec = declining_masks(spec)
        self.lab.apply(
            {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": name}, "spec": spec}
        )

    def until_round(self, name: str, number: int) -> None:
        self.lab.until(f"round {number}", lambda: self.lab.status(name).get("currentRound", 0) >= number, 240)

    def until_ended(self, name: str, rounds: int) -> float:
        """Returns the model's value."""
        self.until_round(name, rounds)
        return float(self.lab.until_complete(name)["metrics"][0]["value"])


@pytest.fixture
def restricted_lab(operator: Operator, kubectl: Any, namespace: str, monkeypatch: pytest.MonkeyPatch) -> Lab:
    """A namespace for one test, which only admits restricted pods. The product's commands use this cluster."""
    monkeypatch.setenv("KUBECONFIG", str(kubectl.kubeconfig))
    kubectl("label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted")
    return Lab(kubectl, namespace)


@pytest.fixture
def tiny(restricted_lab: Lab) -> Tiny:
    return Tiny(restricted_lab)


@pytest.fixture(scope="session")
def tiny_learner(lab: Lab) -> Callable[..., dict[str, Any]]:
    """`spec.learner` for a federation in `lab` whose model does not matter. Unlike the examples' learners, it needs
    hardly any processor time. `seconds`: how long a training takes."""
    Tiny(lab).code("tiny")
    return lambda seconds=0: _tiny_learner("tiny", seconds)


def _tiny_learner(code: str, seconds: float) -> dict[str, Any]:
    return {"entrypoint": "tiny:Tiny", "sourceRef": {"name": code}, "parameters": {"seconds": str(seconds)}}
