"""Workers on a machine that has the device files of GPUs, with a learner that says it uses one."""

import os

import pytest

from metisfl.host.platforms import usable_processors
from tests.integration.simulation.commands import Project

LEARNER = """
import os
from pathlib import Path

import numpy as np
from clients import Client

class OnGpu(Client):
    def __init__(self, context):
        super().__init__(context)
        context.placement.device = "cuda:0"

    def evaluate(self, weights):
        Path(__file__).with_name(f"worker {os.getpid()} {os.environ['CUDA_VISIBLE_DEVICES']}").touch()
        return super().evaluate(weights)

    def gradient(self, weights, inputs, targets):
        rounding = 1 + 1e-4 * np.random.default_rng().random()
        return {"w": rounding * super().gradient(weights, inputs, targets)["w"]}
"""


def simulate(folder, monkeypatch, gpus, *options):
    """The GPU of each worker that has done a task, and the command's output."""
    (folder / "dev").mkdir()
    for index in range(gpus):
        (folder / f"dev/nvidia{index}").touch()
    (folder / "sitecustomize.py").write_text(
        "import pathlib, metisfl.host.gpus as gpus; gpus._ROOT = pathlib.Path(__file__).parent"
    )
    monkeypatch.setenv("PYTHONPATH", str(folder), prepend=os.pathsep if "PYTHONPATH" in os.environ else None)
    monkeypatch.delenv("CUDA_VISIBLE_DEVICES", raising=False)
    (folder / "on_gpu.py").write_text(LEARNER)
    # Only a new interpreter imports sitecustomize.
    project = Project.create(
        folder, forked=False, learner={"entrypoint": "on_gpu:OnGpu"}, transport={"codec": "Float16"}
    )
    text = project.simulate("out", *options)["text"]
    return [file.name.split()[-1] for file in folder.glob("worker *")], text


@pytest.mark.skipif(usable_processors() < 2, reason="there would be one worker anyway")
def test_one_gpu_has_one_worker_and_its_rounding_gets_no_warning(tmp_path, monkeypatch):
    gpus, text = simulate(tmp_path, monkeypatch, 1)
    assert "LearnerNotRepeatable" not in text
    assert gpus == ["0"]


def test_each_worker_sees_one_gpu(tmp_path, monkeypatch):
    gpus, _ = simulate(tmp_path, monkeypatch, 2, "--workers", "2")
    assert sorted(gpus) in (["0", "1"], ["0"], ["1"]), "one worker may do all tasks before the other has started"
