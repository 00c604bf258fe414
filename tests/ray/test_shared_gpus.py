"""Workers on Ray share GPUs. Ray only counts GPUs, so the machine needs none. `make ray` runs it."""

import json
import sys
from importlib.util import find_spec
from pathlib import Path

import pytest

from tests.integration.simulation.commands import STATEFUL, Project
from tests.ray.isolation import without_network

LEARNER = """
import os
from pathlib import Path

import ray
from clients import Client
from metisfl_simulation.workers import gpu_memory

gpu_memory.free_gpu_bytes = lambda: 80 << 30
gpu_memory.peak_memory = lambda: 1 << 20

class OnGpu(Client):
    def __init__(self, context):
        super().__init__(context)
        context.placement.device = "cuda:0"
        context.placement.peak_memory = lambda: 1 << 30
        self.notes = Path(context.parameters["notes"])

    def train(self, weights, task):
        share = ray.get_runtime_context().get_assigned_resources()["GPU"]
        (self.notes / f"{task.round} {share} {os.environ['CUDA_VISIBLE_DEVICES']}").touch()
        if task.round == 3 and share < 1:
            raise RuntimeError("CUDA error: out of memory")
        return super().train(weights, task)
"""


@pytest.mark.timeout(300)
@pytest.mark.skipif(sys.platform != "linux" or not find_spec("ray"), reason="needs Linux and Ray: run `make ray`")
def test_workers_share_a_gpu_until_its_memory_runs_out(tmp_path: Path) -> None:
    if without_network(["true"], 10).returncode:
        pytest.skip("cannot create a network namespace, and Ray is never started without one")
    notes = tmp_path / "notes"
    notes.mkdir()
    training = {"batchSize": 10, "seed": 1}
    project = Project.create(tmp_path, **STATEFUL, training=training, parameters={"notes": str(notes)})
    project.simulate("local")
    (tmp_path / "on_gpu.py").write_text(LEARNER)

    done = without_network([sys.executable, "-m", "tests.ray.shared_gpus", str(tmp_path)], 240)
    assert done.returncode == 0, done.stdout
    text = json.loads((tmp_path / "result.json").read_text())["text"]
    assert "a GPU's memory has run out; continuing with 2 workers" in text
    trainings = [file.name.split() for file in notes.iterdir()]
    assert {share for round, share, _ in trainings if round == "3"} == {"0.5", "1.0"}
    assert {share for round, share, _ in trainings if round == "4"} == {"1.0"}
    assert {gpu for _, _, gpu in trainings} <= {"0", "1"}
    assert project.bits("ray") == project.bits("local")
