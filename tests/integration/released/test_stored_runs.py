"""Runs that the second release stored, with frozen tensors, masks and aggregators, continue to the right model."""

from __future__ import annotations

import json
import sqlite3
import subprocess
import sys
import tarfile
from contextlib import closing

import numpy as np
import pytest
from safetensors.numpy import load_file

from tests.integration.released.step_learner import STEP
from tests.integration.released.store_runs import ROUNDS, STORED_ROUNDS, STORED_RUNS
from tests.kernels import compile_once

RESUME = ("--output", "run", "--resume")
RESTORE = ("--output", "restored", "--from", "archive.tar")


@pytest.mark.parametrize(
    ("name", "options"),
    [
        pytest.param("masks-and-aggregator", RESUME, id="masks and aggregator"),
        pytest.param("masks", RESTORE, id="archive with masks"),
        pytest.param("masks", RESUME, id="masks", marks=pytest.mark.slow),
        pytest.param("aggregator", RESUME, id="aggregator", marks=pytest.mark.slow),
        pytest.param("aggregator", RESTORE, id="archive with aggregator", marks=pytest.mark.slow),
    ],
)
def test_a_stored_run_keeps_its_history_and_ends_with_the_right_model(name, options, tmp_path):
    compile_once()
    with tarfile.open(STORED_RUNS) as stored:
        stored.extractall(tmp_path, filter="data")
    folder, output = tmp_path / name, tmp_path / name / options[1]
    # The stored runs have no private keys, so their learners must be able to enrol again.
    for history in folder.rglob("history.sqlite"):
        with closing(sqlite3.connect(history, isolation_level=None)) as database:
            database.execute("DELETE FROM certificates")
    command = [sys.executable, "-m", "metisfl", "run", "federation.yaml", "--no-progress", *options]
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=110)
    assert done.returncode == 0, done.stdout + done.stderr

    model = load_file(output / "model.safetensors")
    np.testing.assert_array_equal(model["step"], STEP)
    np.testing.assert_allclose(model["w"], ROUNDS * np.mean([1, 2, 3]) * STEP, atol=1e-4)
    before = json.loads((folder / "rounds.json").read_text())
    now = json.loads((output / "summary.json").read_text())["rounds"]
    assert len(now) == ROUNDS
    assert [each["endedAt"] for each in now[:STORED_ROUNDS]] == [each["endedAt"] for each in before]
    assert now[0]["metrics"] == [{**metric, "pooled": False} for metric in before[0]["metrics"]]
