"""The other systems work with this project's Python. The first run installs them from a package index."""

import subprocess
import sys

import pytest

from benchmarks.compare.environments import ROOT
from benchmarks.compare.training import records
from benchmarks.compare.training.cases import PLAN
from benchmarks.report import large


@pytest.mark.slow
@pytest.mark.timeout(1800)
def test_the_other_systems_train_the_same_model(tmp_path):
    systems = {system for planned in PLAN.values() for system in planned}
    command = [sys.executable, "-m", "benchmarks.compare.training", "--case=2x100k", "--repeats=1"]
    command += [f"--output={tmp_path}", *(f"--system={name}" for name in systems)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
    assert {run.system for run in records.read(tmp_path)} == systems


@pytest.mark.slow
@pytest.mark.timeout(1800)
def test_flare_runs_the_job_of_the_large_models(tmp_path):
    options = ["--case=nvflare", "--millions=1", "--rounds=2", "--repeats=1", f"--output={tmp_path}"]
    done = subprocess.run(
        [sys.executable, "-m", "benchmarks.large", *options], cwd=ROOT, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stdout + done.stderr
    (run,) = large.measured(tmp_path)["nvflare"]["runs"]["nvflare"]
    assert run["disk_bytes"] > 4e6, "its server stores the model"
