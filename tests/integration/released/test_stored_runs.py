"""Stored runs continue to the right model. `archives` describes them."""

import json
import sqlite3
from contextlib import ExitStack, closing

import numpy as np
import pytest
from safetensors.numpy import load_file

from tests.integration.released.archives import (
    ARCHIVES,
    JOINS,
    ROUNDS,
    RUN,
    STORED_0_2,
    STORED_0_2_DEV,
    STORED_ROUNDS,
    VERSIONS,
)
from tests.integration.released.machine import Machine
from tests.integration.released.release import assert_contains, since, unpacked
from tests.integration.released.rotating import each_of
from tests.integration.released.step_learner import STEP
from tests.support.instructed import as_matrix, federated_averaging
from tests.support.waiting import all_succeed

SCALE = 3
"""The factor of the metric in the stored run with masked metrics."""

RESUME = ("--output", "run", "--resume")
RESTORE = ("--output", "restored", "--from", "archive.tar")


@pytest.mark.parametrize(
    ("name", "options"),
    [
        pytest.param("masks-and-aggregator", RESUME, id="masks and aggregator"),
        pytest.param("masks", RESTORE, id="archive with masks"),
        pytest.param("masks", RESUME, id="masks"),
        pytest.param("aggregator", RESUME, id="aggregator"),
        pytest.param("aggregator", RESTORE, id="archive with aggregator"),
    ],
)
def test_a_stored_run_keeps_its_history_and_ends_with_the_right_model(name, options, tmp_path):
    continue_and_check(unpacked(STORED_0_2_DEV, tmp_path, name), *options)


@pytest.mark.parametrize("options", [RESUME, (*RESTORE, "--key", "run-model.key")], ids=["folder", "archive"])
def test_a_run_with_ckks_continues_with_its_model_key(options, tmp_path):
    continue_and_check(unpacked(STORED_0_2, tmp_path, "ckks"), *options)


@pytest.mark.parametrize("options", [RESUME, RESTORE], ids=["folder", "archive"])
def test_a_run_with_a_table_keeps_its_held_out_rows_and_its_statistics(options, tmp_path):
    """With another split, the model would be evaluated on rows that it was trained on."""
    folder = unpacked(STORED_0_2, tmp_path, "table")
    before = {file: json.loads(file.read_text()) for file in folder.glob("silo-*.json")}
    assert len(before) == 3
    for file in before:
        file.unlink()
    continue_and_check(folder, *options)
    for file, rows in before.items():
        now = json.loads(file.read_text())
        for part in ("train", "test"):
            (x, numbers), (earlier_x, earlier_numbers) = now[part], rows[part]
            assert numbers == earlier_numbers, f"{file.stem} has other rows in `{part}`"
            np.testing.assert_allclose(x, earlier_x, atol=1e-6)
    statistics = json.loads(Machine(folder).at_once("statistics", options[1], "--json"))
    assert_contains(statistics, json.loads((folder / "statistics.json").read_text()))


def test_a_simulation_continues_with_its_time_and_the_state_of_its_clients(tmp_path):
    folder = unpacked(STORED_0_2, tmp_path, "simulation")
    summary, simulation = folder / "run" / "summary.json", folder / "run" / "simulation.json"
    rounds, before = json.loads(summary.read_text())["rounds"], json.loads(simulation.read_text())
    options = ("--population", "population.yaml", "--workers", "1", "--set", f"termination.maxRounds={ROUNDS}")
    Machine(folder).metisfl("simulate", "federation.yaml", "--no-progress", *options, *RESUME)

    model = load_file(folder / "run" / "model.safetensors")
    np.testing.assert_array_equal(model["step"], STEP)
    np.testing.assert_allclose(model["w"], (1 + 2 + 3 + 4) * STEP, atol=1e-6)
    now = json.loads(summary.read_text())["rounds"]
    assert len(now) == ROUNDS
    assert_contains(now[:STORED_ROUNDS], rounds)
    after = json.loads(simulation.read_text())
    assert after["usedTasks"] == 5 * ROUNDS
    assert after["simulatedSeconds"] == pytest.approx(before["simulatedSeconds"] * ROUNDS / STORED_ROUNDS, abs=1)


def test_an_asynchronous_run_continues_with_the_defaults_of_its_release(tmp_path):
    """In 0.5.0, each update made a version, with the weight 0.6 / sqrt(1 + staleness)."""
    folder = unpacked(ARCHIVES["0.5.0"], tmp_path, "asynchronous")
    before = json.loads((folder / "run" / "last-status.json").read_text())
    assert 0 < before["committedRounds"] < VERSIONS
    Machine(folder).metisfl(*RUN, "--resume")

    summary = json.loads((folder / "run" / "summary.json").read_text())
    assert summary["document"]["startTime"] == before["startTime"]
    assert len(summary["rounds"]) == VERSIONS
    versions = [np.zeros(len(STEP))]
    for each in summary["rounds"]:
        (learner,) = each["contributors"]
        staleness = int(each["staleness"])
        factor = int(learner.removeprefix("silo-")) + 1
        trained = versions[-1 - staleness] + factor * STEP
        weight = 0.6 / np.sqrt(1 + staleness)
        versions.append((1 - weight) * versions[-1] + weight * trained)
    np.testing.assert_allclose(load_file(folder / "run" / "model.safetensors")["w"], versions[-1], atol=1e-5)
    assert "SettingsChanged" not in {each["reason"] for each in summary["warnings"]}


@pytest.mark.parametrize("version", each_of(["0.6.0", "0.7.0", *since("0.10.0")]))
def test_an_asynchronous_run_with_balanced_steps_keeps_its_versions_and_their_weights(version, tmp_path):
    folder = unpacked(ARCHIVES[version], tmp_path, "asynchronous")

    def task_weights():
        with closing(sqlite3.connect(folder / "run" / "history.sqlite")) as history:
            return history.execute("SELECT * FROM task_weights ORDER BY version, task").fetchall()

    before = task_weights()
    assert before
    Machine(folder).metisfl(*RUN, "--resume")

    assert task_weights()[: len(before)] == before
    summary = json.loads((folder / "run" / "summary.json").read_text())
    assert len(summary["rounds"]) == VERSIONS
    assert "SettingsChanged" not in {each["reason"] for each in summary["warnings"]}


def test_a_run_continues_without_the_site_that_has_left_and_still_counts_its_part(tmp_path):
    folder = unpacked(ARCHIVES["0.6.0"], tmp_path, "departed")
    printed = Machine(folder).metisfl(*RUN, "--resume")
    steps = STORED_ROUNDS * np.mean([1, 2, 1]) + (ROUNDS - STORED_ROUNDS) * np.mean([1, 2])
    np.testing.assert_allclose(load_file(folder / "run" / "model.safetensors")["w"], steps * STEP, atol=1e-5)
    assert "30 examples at 3 of 3 sites" in printed


@pytest.mark.parametrize(("first_held_out", "is_warned"), [("0", False), ("1", True)], ids=["same", "other"])
def test_the_held_out_examples_are_compared_with_the_stored_fingerprints(first_held_out, is_warned, tmp_path):
    machine = Machine(unpacked(ARCHIVES["0.5.0"], tmp_path, "examples"))
    assert any(machine.folder.glob("run/learners/*/*.examples"))
    machine.environment["FIRST_HELD_OUT"] = first_held_out
    accept = "accept=[HeldOutExamplesTrained]"  # Otherwise, a changed split stops the run.
    machine.metisfl(*RUN, "--resume", "--set", f"termination.maxRounds={ROUNDS}", "--set", accept)
    warnings = json.loads((machine.folder / "run" / "summary.json").read_text())["warnings"]
    assert ("SplitChanged" in {each["reason"] for each in warnings}) == is_warned


def continue_and_check(folder, *options):
    """Run three `StepLearner`s to the end. `options` begin with --output."""
    output = folder / options[1]
    # The stored runs have no private keys, so their learners must be able to enrol again.
    for history in folder.rglob("history.sqlite"):
        with closing(sqlite3.connect(history, isolation_level=None)) as database:
            database.execute("DELETE FROM certificates")
    Machine(folder).metisfl("run", "federation.yaml", "--no-progress", *options)

    model = load_file(output / "model.safetensors")
    np.testing.assert_array_equal(model["step"], STEP)
    np.testing.assert_allclose(model["w"], ROUNDS * np.mean([1, 2, 3]) * STEP, atol=1e-4)
    before = json.loads((folder / "rounds.json").read_text())
    now = json.loads((output / "summary.json").read_text())["rounds"]
    assert len(now) == ROUNDS
    assert [each["endedAt"] for each in now[:STORED_ROUNDS]] == [each["endedAt"] for each in before]
    assert now[0]["metrics"] == [{"pooled": False, **metric} for metric in before[0]["metrics"]]


def test_a_run_with_masked_metrics_keeps_its_totals_and_continues_with_its_sites(tmp_path):
    folder = unpacked(ARCHIVES["0.8.0"], tmp_path, "masked")
    Machine(folder).metisfl(*RUN, "--resume")
    summary = json.loads((folder / "run" / "summary.json").read_text())
    values = [metric["value"] for each in summary["rounds"] for metric in each["metrics"]]
    # Each round adds the mean of one, two and three steps.
    assert values == pytest.approx([SCALE * 2 * STEP[0] * number for number in range(1, ROUNDS + 1)], abs=1e-3)
    assert not summary["evaluations"]


def test_the_code_that_a_run_has_kept_reads_the_kept_settings(tmp_path):
    folder = unpacked(ARCHIVES["0.8.0"], tmp_path, "masked")
    (folder / "settings.json").write_text('{"scale": 0}')
    (folder / "show.py").write_text(
        "import metisfl\nwith metisfl.open_model('run'):\n    from configured_learner import SCALE\nprint(SCALE)"
    )
    assert Machine(folder).script("show.py").split() == [str(SCALE)]


@pytest.mark.usefixtures("preloaded_torch")
@pytest.mark.parametrize("options", [RESUME, RESTORE], ids=["folder", "archive"])
@pytest.mark.parametrize("version", each_of(since("0.9.0")))
def test_a_run_continues_with_its_named_models(version, options, tmp_path):
    folder = unpacked(ARCHIVES[version], tmp_path, "clusters")
    Machine(folder).metisfl(
        "run", "federation.yaml", "--no-progress", f"--set=termination.maxRounds={ROUNDS}", *options
    )
    for name, sites in {"cluster-0": (0, 2), "cluster-1": (1, 3)}.items():
        model = load_file(folder / options[1] / "named-models" / name / "model.safetensors")
        # Before 0.11.0, runs were started without a seed, and they continue without one.
        seeding = {} if version in since("0.11.0") else {"seed_offset": 0}
        np.testing.assert_allclose(as_matrix(model), federated_averaging(sites, ROUNDS, **seeding), atol=1e-10)


def test_the_sites_compare_later_versions_with_the_winner_of_the_stored_votes(tmp_path):
    folder = unpacked(ARCHIVES["0.9.0"], tmp_path, "votes")
    Machine(folder).metisfl(*RUN, "--resume", "--set=termination.maxRounds=5")
    best = json.loads((folder / "run" / "summary.json").read_text())["document"]["best"]
    assert (best["version"], best["metric"], best["voters"]) == (5, "votes", 3)
    with closing(sqlite3.connect(folder / "run" / "history.sqlite")) as history:
        votes = history.execute("SELECT version, rival, better, worse FROM votes ORDER BY version").fetchall()
    assert votes == [(2, 1, 3, 0), (3, 2, 3, 0), (4, 3, 0, 3), (5, 3, 3, 0)]


@pytest.mark.usefixtures("preloaded_torch")
@pytest.mark.parametrize("options", [RESUME, RESTORE], ids=["folder", "archive"])
@pytest.mark.parametrize("version", each_of(since("0.10.0")))
def test_gradient_steps_continue_with_the_state_of_their_optimiser(version, options, tmp_path):
    folder = unpacked(ARCHIVES[version], tmp_path, "gradient-steps")

    def versions(run):
        with closing(sqlite3.connect(folder / run / "history.sqlite")) as history:
            return history.execute("SELECT version, sha256, created_at FROM versions ORDER BY version").fetchall()

    before = versions("run")
    assert before[-1][0] == 7
    Machine(folder).metisfl("run", "federation.yaml", "--no-progress", *options)

    model = load_file(folder / options[1] / "model.safetensors")
    np.testing.assert_allclose(model["weight"], load_file(folder / "uninterrupted.safetensors")["weight"], atol=1e-4)
    assert versions(options[1])[: len(before)] == before
    summary = json.loads((folder / options[1] / "summary.json").read_text())
    assert not {"SettingIgnored", "SettingsChanged"} & {each["reason"] for each in summary["warnings"]}


@pytest.mark.parametrize("version", each_of(since("0.11.0")))
def test_a_run_keeps_the_masks_that_it_got_by_default_and_its_sites(version, tmp_path):
    machine = Machine(unpacked(ARCHIVES[version], tmp_path, "default-masks"))
    del machine.environment["METISFL_ALLOW_PLAIN_UPDATES"]
    with ExitStack() as stack:
        run = stack.enter_context(machine.coordinating("federation.yaml", "run", "site", "--resume"))
        all_succeed([run, *(stack.enter_context(machine.running(*join)) for join in JOINS)])
    model = load_file(machine.folder / "run" / "model.safetensors")
    np.testing.assert_allclose(model["w"], ROUNDS * np.mean([1, 2, 3]) * STEP, atol=1e-4)
    steps = [entry["step"] for entry in machine.entries("site-0") if entry["kind"] == "masking"]
    assert steps.count("opened") == ROUNDS


@pytest.mark.parametrize("version", each_of(since("0.11.0")))
def test_a_run_that_a_fault_has_stopped_keeps_its_versions_and_ends_once_that_is_accepted(version, tmp_path):
    machine = Machine(unpacked(ARCHIVES[version], tmp_path, "fault"))
    summary = machine.folder / "run" / "summary.json"
    before = json.loads(summary.read_text())
    assert before["document"]["state"] == "Failed"
    machine.metisfl(*RUN, "--resume", "--set=accept=[ModelDiverged]")
    now = json.loads(summary.read_text())
    assert now["document"]["state"] == "Complete"
    assert_contains(now["models"], before["models"])
    assert "AcceptedFaults" in {caveat["kind"] for caveat in now["document"]["caveats"]}
