"""The commands that hack/kind gives to kind, whose place a script takes."""

import os
import re
import subprocess
from pathlib import Path

import pytest
import yaml

from tests.support.waiting import HANG_SECONDS

ROOT = Path(__file__).parents[2]
USERS_CLUSTER = re.search(r"kind create cluster --name (\S+)", (ROOT / "docs/start/kind.md").read_text())[1]
PROGRAMS = {
    "kind": """case "$1 $2" in
        "get clusters") printf '%s\\n' $CLUSTERS ;;
        "get kubeconfig") echo "$4" ;;
        "create cluster") echo "$@" > "$HOME/created"; cat > "$HOME/config" ;;
    esac""",
    "make": 'cp "$METISFL_TEST_KUBECONFIG" "$HOME/tested"',
    "kubectl": "",
    "docker": "",
}


@pytest.fixture
def tested_cluster(tmp_path):
    """Runs hack/kind on a machine with some clusters, and returns the name of the one that the tests get."""
    for name, text in PROGRAMS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)

    def run(*clusters):
        environment = {"PATH": f"{tmp_path}:{os.defpath}", "HOME": str(tmp_path), "CLUSTERS": " ".join(clusters)}
        subprocess.run([ROOT / "hack" / "kind"], env=environment, check=True, timeout=HANG_SECONDS)
        return (tmp_path / "tested").read_text().strip()

    return run


def test_the_tests_get_a_cluster_with_a_worker_beside_that_of_the_manual(tested_cluster, tmp_path):
    name = tested_cluster(USERS_CLUSTER)
    assert name != USERS_CLUSTER
    assert f"--name {name} --kubeconfig " in (tmp_path / "created").read_text()
    config = yaml.safe_load((tmp_path / "config").read_text())
    assert {"role": "worker"} in config["nodes"]
    (patch,) = map(yaml.safe_load, config["kubeadmConfigPatches"])
    assert "OwnerReferencesPermissionEnforcement" in patch["apiServer"]["extraArgs"]["enable-admission-plugins"]


def test_the_cluster_of_an_earlier_run_is_used_again(tested_cluster, tmp_path):
    assert tested_cluster(USERS_CLUSTER, "metisfl-test") == "metisfl-test"
    assert not (tmp_path / "created").exists()
