"""The commands that the documentation shows for clusters, run as they are written."""

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from safetensors.numpy import load_file

ROOT = Path(__file__).resolve().parents[3]
HELM = f"""#!{sys.executable}
# `helm install` for machines without Helm: what the documentation uses of it.
import argparse, os
from helm_python import Chart, Config, parse_set_string

parser = argparse.ArgumentParser()
parser.add_argument("command", choices=["install"])
parser.add_argument("release")
parser.add_argument("chart")
parser.add_argument("--namespace", required=True)
parser.add_argument("--create-namespace", action="store_true")
parser.add_argument("--set", action="append", default=[])
given = parser.parse_args()
kubeconfig = os.environ["KUBECONFIG"]
with Config(kubeconfig_path=kubeconfig, namespace=given.namespace) as helm, Chart.load(given.chart) as chart:
    values = parse_set_string(",".join(given.set))
    helm.install(chart, given.release, values, namespace=given.namespace, create_namespace=given.create_namespace)
"""


def commands(page: str, heading: str) -> str:
    """The lines of code in one section of a page."""
    _, found, rest = (ROOT / page).read_text().partition(f"\n## {heading}\n")
    assert found, f"{page} has no section {heading}"
    section = re.sub(r"^```.*?^```$", "", rest.partition("\n## ")[0], flags=re.DOTALL | re.MULTILINE)
    return "\n".join(line.strip() for line in section.splitlines() if line.startswith("    "))


@pytest.fixture
def environment(cluster: Any, lab: Any, tmp_path: Path) -> dict[str, str]:
    """That of a person with kubectl, a context for this cluster and a namespace, and Helm."""
    kubeconfig = tmp_path / "kubeconfig"
    shutil.copy(cluster.kubeconfig, kubeconfig)
    command = [cluster.kubectl, f"--kubeconfig={kubeconfig}", "config", "set-context", "--current"]
    subprocess.run([*command, f"--namespace={lab.namespace}"], check=True, timeout=30)
    tools = tmp_path / "bin"
    tools.mkdir()
    (tools / "kubectl").symlink_to(cluster.kubectl)
    if shutil.which("helm") is None:
        (tools / "helm").write_text(HELM)
        (tools / "helm").chmod(0o755)
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("MAKE")}
    path = os.pathsep.join([str(tools), str(Path(sys.executable).parent), os.environ["PATH"]])
    return {**inherited, "KUBECONFIG": str(kubeconfig), "PATH": path}


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """Stands for the checkout; what commands write stays here."""
    folder = tmp_path / "checkout"
    folder.mkdir()
    for entry in ROOT.iterdir():
        (folder / entry.name).symlink_to(entry)
    return folder


@pytest.fixture
def not_installed(operator: Any) -> Iterator[None]:
    """The cluster before the operator is installed; afterwards that of the other tests is back."""
    operator.uninstall()
    yield
    operator.uninstall()
    operator.install()


def run(script: str, environment: dict[str, str], folder: Path) -> str:
    """Run lines of a shell until one fails, and return their output; what runs in the background ends with them."""
    ended = "trap 'kill $(jobs -p) 2>/dev/null || true' EXIT"
    done = subprocess.run(
        ["bash", "-e", "-x", "-c", f"{ended}\n{script}"],
        cwd=folder,
        env=environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=540,
        check=False,
    )
    assert done.returncode == 0, done.stdout
    return done.stdout


@pytest.mark.alone
@pytest.mark.skipif("METISFL_TEST_IMAGES" in os.environ, reason="the manual's commands load images into the cluster")
@pytest.mark.slow
def test_the_manual_leads_from_images_to_a_model(
    not_installed: None, images: object, environment: dict[str, str], folder: Path
) -> None:
    run(commands("docs/start/kind.md", "Install the operator"), environment, folder)
    run(commands("docs/start/kind.md", "Train"), environment, folder)
    run(commands("docs/start/kubernetes.md", "Run an example"), environment, folder)
    assert load_file(folder / "model.safetensors")


@pytest.mark.alone
@pytest.mark.slow
def test_the_manuals_own_learner_trains_in_the_cluster(lab: Any, environment: dict[str, str], folder: Path) -> None:
    run(commands("docs/learners/writing.md", "Your own learner"), environment, folder)
    lab.until_complete("own-learner")
    lab.discard("own-learner")


@pytest.mark.slow
def test_the_tutorials_folder_trains_in_pods(environment: dict[str, str], tmp_path: Path) -> None:
    project = shutil.copytree(ROOT / "examples" / "own-data", tmp_path / "own-data")
    output = run(commands("docs/start/tutorial.md", "In a cluster"), environment, project)
    assert load_file(project / "tumours.safetensors")
    assert re.search(r"data/hospital-a.csv.* \(data", output), "the tables are listed as not sent"
    assert re.findall(r"Complete: MaxRoundsReached: all (\d+)", output) == ["20", "30"]
    assert float(re.findall(r"accuracy (\d[.\d]*)", output)[-1]) > 0.9


@pytest.mark.alone
@pytest.mark.slow
def test_a_site_joins_from_outside(lab: Any, environment: dict[str, str], folder: Path) -> None:
    run(commands("docs/operations/sites.md", "Try it"), environment, folder)
    assert {learner.id for learner in lab.controller("remote-site").learners} >= {"hospital-0"}
    lab.discard("remote-site")
