"""Workers on a machine that has the device files of GPUs, with a learner that says it uses one."""

import os

import pytest

from metisfl_controller.cgroups import available_cpus
from tests.integration.simulation.commands import STATEFUL, Project

LEARNER = """
import os
from dataclasses import replace
from pathlib import Path

import numpy as np
import psutil
from clients import Client
from metisfl_simulation.workers import gpu_memory

gpu_memory.free_gpu_bytes = lambda: int(os.environ["FREE_GIB"]) << 30
gpu_memory.peak_memory = lambda: 1 << 20

def is_crowded():
    siblings = psutil.Process().parent().children()
    return sum("metisfl_simulation.workers" in command_of(each) for each in siblings) > 1

def command_of(process):
    try:
        return process.cmdline()
    except psutil.Error:
        return []

class OnGpu(Client):
    def __init__(self, context):
        super().__init__(context)
        context.placement.device = "cuda:0"
        context.placement.peak_memory = lambda: 1 << 30
        self.rounding = float(context.parameters.get("rounding", 0))
        self.short = context.parameters.get("short")

    def train(self, weights, task):
        if self.short and task.round == 3 and is_crowded():
            if self.short == "abort":
                os._exit(9)
            try:
                raise RuntimeError("CUDA error: out of memory")
            except RuntimeError:
                if self.short == "raise":
                    raise
                task = replace(task, batch_size=2)
        return super().train(weights, task)

    def evaluate(self, weights):
        Path(__file__).with_name(f"worker {os.getpid()} {os.environ['CUDA_VISIBLE_DEVICES']}").touch()
        return super().evaluate(weights)

    def gradient(self, weights, inputs, targets):
        rounding = 1 + self.rounding * np.random.default_rng().random()
        return {"w": rounding * super().gradient(weights, inputs, targets)["w"]}
"""


def on_gpus(folder, monkeypatch, gpus, parameters, free_gib=0, **spec):
    monkeypatch.setenv("FREE_GIB", str(free_gib))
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
    learner = {"entrypoint": "on_gpu:OnGpu", "parameters": parameters}
    spec = {"transport": {"codec": "Float16"}, "training": {"batchSize": 10, "seed": 1}} | spec
    return Project.create(folder, forked=False, learner=learner, **spec)


def gpus_used(folder):
    """The GPU of each worker that has done a task."""
    return [file.name.split()[-1] for file in folder.glob("worker *")]


@pytest.mark.skipif(available_cpus() < 2, reason="there would be one worker anyway")
@pytest.mark.parametrize(("free_gib", "workers"), [pytest.param(2, 1, marks=pytest.mark.slow), (3, 2)])
def test_a_gpu_has_the_workers_that_fit_and_its_rounding_gets_no_warning(tmp_path, monkeypatch, free_gib, workers):
    """A task has a peak of 1 GiB. The learner runs out of memory only if its worker is one of several."""
    parameters = {"rounding": "1e-4", "short": "raise"}
    text = on_gpus(tmp_path, monkeypatch, 1, parameters, free_gib).simulate("out")["text"]
    assert "LearnerNotRepeatable" not in text
    assert ("a GPU's memory has run out; continuing with 1 worker" in text) == (workers == 2)
    assert set(gpus_used(tmp_path)) == {"0"}


def test_each_worker_sees_one_gpu(tmp_path, monkeypatch):
    on_gpus(tmp_path, monkeypatch, 2, {}).simulate("out", "--workers", "2")
    gpus = sorted(gpus_used(tmp_path))
    assert gpus in (["0", "1"], ["0"], ["1"]), "one worker may do all tasks before the other has started"


@pytest.mark.parametrize("short", ["catch", pytest.param("abort", marks=pytest.mark.slow)])
def test_a_lack_of_memory_changes_no_result(tmp_path, monkeypatch, short):
    project = on_gpus(tmp_path, monkeypatch, 1, {"short": short}, **STATEFUL)
    alone = project.simulate("alone", "--workers", "1")
    crowded = project.simulate("crowded", "--workers", "2")
    assert "continuing with" not in alone["text"]
    assert "continuing with 1 worker" in crowded["text"]
    assert project.bits("crowded") == project.bits("alone")
