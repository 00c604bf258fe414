"""`metisfl simulate --ray` on a real cluster. `make ray` runs it."""

import json
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.integration.simulation.commands import STATEFUL, Project
from tests.ray.isolation import without_network


@pytest.mark.timeout(300)
@pytest.mark.skipif(sys.platform != "linux" or not find_spec("ray"), reason="needs Linux and Ray: run `make ray`")
def test_the_result_is_that_of_a_run_although_a_node_is_killed(tmp_path: Path) -> None:
    if without_network(["true"], 10).returncode:
        pytest.skip("cannot create a network namespace, and Ray is never started without one")
    project = Project.create(tmp_path, **STATEFUL, termination={"maxRounds": 8})
    project.finish(project.start("run", command="run"))
    done = without_network([sys.executable, "-m", "tests.ray.two_nodes", str(tmp_path)], 240)
    assert done.returncode == 0, done.stdout
    assert "a worker was lost" in json.loads((tmp_path / "result.json").read_text())["text"]
    assert project.bits("ray") == project.bits("run")


@pytest.mark.timeout(300)
@pytest.mark.skipif(sys.platform != "linux" or not find_spec("ray"), reason="needs Linux and Ray: run `make ray`")
def test_the_runs_of_a_sweep_share_a_cluster_and_have_the_models_of_local_simulations(tmp_path: Path) -> None:
    if without_network(["true"], 10).returncode:
        pytest.skip("cannot create a network namespace, and Ray is never started without one")
    project = Project.create(tmp_path)
    project.simulate("local", "--set", "training.seed=2")
    done = without_network([sys.executable, "-m", "tests.ray.sweep", str(tmp_path)], 240)
    assert done.returncode == 0, done.stdout
    assert project.bits("out/federated/seed-2") == project.bits("local")
