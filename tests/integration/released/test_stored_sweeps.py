"""Stored sweeps are compared and continued. Each round of a run adds `stride` steps to its model."""

import csv
import json

import numpy as np
import pytest
from safetensors.numpy import load_file

from tests.integration.released.archives import ARCHIVES, ROUNDS, STORED_ROUNDS, STRIDES, SWEEP
from tests.integration.released.machine import Machine
from tests.integration.released.release import assert_contains, since, unpacked
from tests.integration.released.step_learner import STEP

pytestmark = pytest.mark.parametrize("version", since("0.10.0"))


def rows_of(table):
    return list(csv.DictReader(table.read_text(encoding="utf-8-sig").splitlines()))


def check_table(table):
    metrics = {int(row["learner.parameters.stride"]): float(row["first"]) for row in rows_of(table)}
    assert metrics == pytest.approx({stride: ROUNDS * stride * STEP[0] for stride in STRIDES})


def check_model(run, stride):
    np.testing.assert_allclose(load_file(run / "model.safetensors")["w"], ROUNDS * stride * STEP, atol=1e-6)


def run_of(folder, stride):
    (run,) = folder.glob(f"out/*stride={stride}/seed-1")
    return run


def test_a_finished_sweep_gives_the_same_table(version, tmp_path):
    folder = unpacked(ARCHIVES[version], tmp_path, "sweeps/finished")
    Machine(folder).at_once("compare", "out", "--table", "today.csv")
    check_table(folder / "today.csv")
    assert_contains(rows_of(folder / "today.csv"), rows_of(folder / "out" / "table.csv"))


def test_an_interrupted_sweep_ends_with_all_runs_and_loses_no_result(version, tmp_path):
    """A later release repeats the stored runs, and moves their folders to `outdated`."""
    folder = unpacked(ARCHIVES[version], tmp_path, "sweeps/interrupted")
    complete = (run_of(folder, 1) / "summary.json").read_bytes()
    assert not (run_of(folder, 2) / "model.safetensors").exists()
    Machine(folder).metisfl(*SWEEP)

    check_table(folder / "out" / "table.csv")
    for stride in STRIDES:
        check_model(run_of(folder, stride), stride)
    assert complete in [file.read_bytes() for file in folder.rglob("summary.json")]


def test_the_interrupted_run_of_a_sweep_continues_after_its_stored_rounds(version, tmp_path):
    folder = unpacked(ARCHIVES[version], tmp_path, "sweeps/interrupted")
    run = run_of(folder, 2)
    # This stride differs from the stored one, so the model shows which rounds were trained today.
    settings = ("--set=training.seed=1", "--set=learner.parameters.stride=5", "--workers=1", "--no-progress")
    Machine(folder).metisfl("simulate", "federation.yaml", "--output", str(run), "--resume", *settings)

    steps = 2 * STORED_ROUNDS + 5 * (ROUNDS - STORED_ROUNDS)
    np.testing.assert_allclose(load_file(run / "model.safetensors")["w"], steps * STEP, atol=1e-6)
    assert len(json.loads((run / "summary.json").read_text())["rounds"]) == ROUNDS
