"""The three images run under Pod Security "restricted" with a read-only root, and pods find each other by name.

What this uses of the cluster is what the operator relies on: claims with fsGroup, Services, DNS, limits, seccomp.
"""

import json
import os
import runpy
import subprocess
import time
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.image_pods import pod, service

# Prints who the process is and which of these places it may write to.
LOOK_AROUND = """
import json, os, tempfile
def writable(folder):
    try:
        tempfile.TemporaryFile(dir=folder).close()
        return True
    except OSError:
        return False
look = {"user": os.getuid(), "writable": [f for f in ("/", "/tmp", "/var/tmp", "/opt/metisfl") if writable(f)]}
"""

# What each image is for is in it and can be loaded.
IMPORTS = {
    "controller": """
from metisfl_controller import kernel_cache
folder = kernel_cache.prepare(os.environ)
assert list(folder.rglob("*.nbi")), "the image brings no compiled kernels"
from metisfl_controller.aggregation.kernels import runtime
from metisfl_controller.aggregation.registry import every_kernel
before = sorted(folder.rglob("*.nbc"))
assert runtime.configure(2) == runtime.OPENMP
runtime.compile_all(every_kernel())
if "NUMBA_CPU_NAME" in os.environ:
    assert sorted(folder.rglob("*.nbc")) == before, "the image's kernels were not of use"
print(json.dumps(look))
""",
    "learner": """
import metisfl_learner.examples, sklearn, torch
assert torch.version.cuda is None or not is_for_cpus, torch.__version__
from importlib.util import find_spec
assert all(map(find_spec, ["opacus", "openpyxl", "pandas", "PIL", "pyarrow"])), "an extra is missing"
from torch._native.common_utils import check_native_jit_disabled
assert check_native_jit_disabled(), "on CUDA, a backward pass would need a C compiler"
from importlib.metadata import version
from metisfl_driver.submission.learner_image import packages
assert {name: version(name).partition("+")[0] for name in packages()} == packages(), "submit expects other packages"
print(json.dumps(look))
""",
    "operator": """
import kopf, kubernetes, metisfl_operator
print(json.dumps(look))
""",
}

SERVE = """
import http.server, os, pathlib
pathlib.Path("/data/who").write_text(f"user {os.getuid()}, in group 20002: {20002 in os.getgroups()}")
os.chdir("/data")
http.server.ThreadingHTTPServer(("", 8080), http.server.SimpleHTTPRequestHandler).serve_forever()
"""

ASK = """
import sys, time, urllib.request
deadline = time.monotonic() + 60
for name in sys.argv[1:]:
    while True:
        try:
            print(name, urllib.request.urlopen(f"http://{name}:8080/who", timeout=5).read().decode())
            break
        except OSError as error:
            if time.monotonic() > deadline:
                sys.exit(f"{name}: {error}")
            time.sleep(0.5)
"""


def apply(kubectl: Any, namespace: str, *objects: dict[str, Any]) -> None:
    listing = {"apiVersion": "v1", "kind": "List", "items": list(objects)}
    kubectl("apply", "-n", namespace, "-f", "-", input=json.dumps(listing))


def run_to_end(kubectl: Any, namespace: str, manifest: dict[str, Any]) -> str:
    """Run a pod until it has ended, and return what it printed; fails, with that, when the pod has failed."""
    name = manifest["metadata"]["name"]
    apply(kubectl, namespace, manifest)
    deadline = time.monotonic() + 120
    while True:
        status = json.loads(kubectl("get", "pod", name, "-n", namespace, "-o", "json"))["status"]
        if status.get("phase") in {"Succeeded", "Failed"}:
            break
        assert time.monotonic() < deadline, f"pod {name} has not ended: {json.dumps(status, indent=1)}"
        time.sleep(0.3)
    logs: str = kubectl("logs", name, "-n", namespace)
    assert status["phase"] == "Succeeded", logs
    return logs


@pytest.fixture
def restricted(kubectl: Any, namespace: str) -> str:
    """A namespace that refuses pods which are not restricted (clusters older than Pod Security ignore the label)."""
    kubectl("label", "namespace", namespace, "pod-security.kubernetes.io/enforce=restricted")
    return namespace


@pytest.mark.parametrize(("role", "checks"), IMPORTS.items(), ids=IMPORTS)
def test_image_runs_without_root_on_a_read_only_root(
    kubectl: Any, restricted: str, images: Mapping[str, str], role: str, checks: str
) -> None:
    code = f"is_for_cpus = {os.environ.get('TORCH_BUILD', '+cpu') == '+cpu'}\n{LOOK_AROUND}{checks}"
    logs = run_to_end(kubectl, restricted, pod(role, images[role], ["python", "-c", code]))
    assert json.loads(logs.splitlines()[-1]) == {"user": 10001, "writable": ["/tmp"]}


@pytest.fixture
def derived_image(cluster: Any, images: Mapping[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """The learner image with one more package, as docs/learners/writing.md describes it, loaded into the cluster."""
    if os.environ.get("METISFL_TEST_IMAGES") and not cluster.is_ours:
        pytest.skip("images can only be loaded into kind and hack/cluster")
    name, dockerfile = "localhost/metisfl-learner:derived", tmp_path / "Dockerfile"
    dockerfile.write_text(f"FROM {images['learner']}\nRUN pip install tabulate==0.9.0\n")
    hack = Path(__file__).parents[2] / "hack"
    if cluster.is_ours:
        subprocess.run([hack / "cluster", "image", name, dockerfile, tmp_path], check=True, timeout=900)
        return name
    # With the engine and in the way that the other images got there: there may be no docker.
    monkeypatch.syspath_prepend(hack)
    script = runpy.run_path(str(hack / "images"))
    with script["engine"](None, cluster.context.removeprefix("kind-")) as engine:
        engine.build(name, dockerfile, [])
        engine.load([name])
    return name


def test_a_learner_finds_a_package_that_a_derived_image_installs(
    kubectl: Any, restricted: str, derived_image: str
) -> None:
    program = "import metisfl_learner, tabulate; print(tabulate.__version__)"
    manifest = pod("derived", derived_image, ["python", "-c", program])
    # Some platforms, such as OpenShift, assign another user than the image's.
    manifest["spec"]["securityContext"]["runAsUser"] = 20002
    assert run_to_end(kubectl, restricted, manifest).split() == ["0.9.0"]


def test_pods_share_a_name_and_keep_a_volume(kubectl: Any, restricted: str, images: Mapping[str, str]) -> None:
    claim = {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}},
    }
    server = pod(
        "server",
        images["controller"],
        ["python", "-c", SERVE],
        hostname="server-0",
        subdomain="headless",
        terminationGracePeriodSeconds=0,  # As process 1, it ignores SIGTERM.
        mounts=[{"name": "data", "mountPath": "/data"}],
        volumes=[{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
    )
    services = [service("web", "server"), service("headless", "server", clusterIP="None")]
    apply(kubectl, restricted, claim, *services, server)
    names = ["web", f"web.{restricted}.svc.cluster.local", "headless", "server-0.headless"]
    answers = run_to_end(kubectl, restricted, pod("client", images["operator"], ["python", "-c", ASK, *names]))
    assert answers.splitlines() == [f"{name} user 10001, in group 20002: True" for name in names]
