"""An API server accepts the installations without Helm that the manual names for its version."""

import os
import subprocess
import sys
import textwrap
from pathlib import Path

import pytest

from tests.integration.operator.conftest import need
from tests.integration.operator.control_plane import BINARIES, CRDS, PROGRAMS, running_control_plane
from tests.support.waiting import HANG_SECONDS

ROOT = Path(__file__).parents[3]
REGISTRY = "registry.example/team"


def commands_after(words):
    """The block of code that follows the paragraph with these words."""
    rest = (ROOT / "docs" / "start" / "install.md").read_text().split(words)[1]
    return textwrap.dedent(rest.split("\n\n")[1])


@pytest.fixture
def server(tmp_path):
    """The other tests' server cannot serve here, because an installation replaces the resource type."""
    for program in (*PROGRAMS, "kubectl"):
        need(program)
    with running_control_plane(tmp_path) as running:
        yield running


@pytest.mark.slow
def test_the_server_accepts_the_manuals_commands(server):
    path = os.pathsep.join((str(BINARIES), str(Path(sys.executable).parent), os.environ["PATH"]))
    environment = os.environ | {"PATH": path, "KUBECONFIG": str(server.kubeconfig), "REGISTRY": REGISTRY}

    def run(script):
        shell = ["bash", "-e", "-o", "pipefail", "-c", script]
        return subprocess.check_output(shell, cwd=ROOT, env=environment, text=True, timeout=HANG_SECONDS)

    installations = [commands_after("Kubernetes before 1.30 refuses")]
    if server.accepts_rules:
        installations = commands_after("on Kubernetes 1.30 or newer").splitlines()
    assert installations
    for commands in installations:
        run("kubectl delete crd/federations.metisfl.dev")
        run("kubectl delete deployment/metisfl -n metisfl-system --ignore-not-found")
        run(commands)
        definition = server.request("GET", f"{CRDS}/federations.metisfl.dev")
        assert ("x-kubernetes-validations" in str(definition)) == server.accepts_rules
        assert f"{REGISTRY}/metisfl-operator:" in run("kubectl get deployment/metisfl -n metisfl-system -o yaml")
