"""Differential privacy in simulations: the size of the noise, what is spent, and what stays secret."""

import json
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from safetensors.numpy import load_file

from metisfl.differential_privacy.accountant import divergences, epsilon_of
from metisfl_driver.local.folder.checks import resumable_run
from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError
from metisfl_driver.local.results.record import read_record
from tests.integration.simulation.commands import Project

DELTA = 1e-5
STILL = {"entrypoint": "clients:Still"}


def spent(folder: Path) -> float:
    return json.loads((folder / "summary.json").read_text())["document"]["privacy"]["epsilon"]


def hiding_learners(folder: Path, epsilon: str, **group: Any) -> Project:
    """200 clients, of which 20 are expected in a round."""
    budget = {"unit": "Learner", "epsilon": epsilon, "clipNorm": "0.5", "noiseMultiplier": "1.5"}
    return Project.create(
        folder,
        {"groups": [{"name": "a", "clients": 200, **group}]},
        learner=STILL,
        privacy={"differentialPrivacy": budget},
        selection={"type": "Poisson", "poisson": {"probability": "0.1"}},
        aggregation={"weighting": "Participants"},
        protocol={"synchronous": {"quorumPercent": 50, "roundDeadlineSeconds": 10}},
        termination={"maxRounds": 9},
    )


def test_updates_of_a_secret_sample_are_clipped_and_get_noise(tmp_path: Path) -> None:
    project = hiding_learners(tmp_path, "5", lostPercent=20)
    found = project.simulate("out")["simulation"]
    # Five standard deviations, because nobody can seed the sample or the noise.
    assert found["tasks"] == pytest.approx(9 * 20, abs=65)
    assert found["usedTasks"] == found["tasks"] - found["lostTasks"] < found["tasks"]
    w, deviation = load_file(tmp_path / "out" / "model.safetensors")["w"], np.sqrt(9) * 1.5 * 0.5 / 20
    assert w[0] == pytest.approx(found["usedTasks"] * 0.5 / 20, abs=5 * deviation)
    assert w[1:].std() == pytest.approx(deviation, rel=0.015)
    assert spent(tmp_path / "out") == pytest.approx(epsilon_of(divergences(0.1, 1.5, 9), DELTA))
    assert project.query("out", "SELECT * FROM participants") == project.query("out", "SELECT * FROM tasks") == []


@pytest.mark.parametrize("options", [(), ("--no-training",)], ids=["training", "no-training"])
def test_the_controllers_budget_lasts_across_a_resume(tmp_path: Path, options: tuple[str, ...]) -> None:
    budget = epsilon_of(divergences(0.1, 1.5, 5), DELTA) + 0.001
    project = hiding_learners(tmp_path, f"{budget:.4f}")
    project.simulate("out", "--set", "termination.maxRounds=2", *options)
    result = project.simulate("out", "--resume", *options)
    assert (result["reason"], result["rounds"]) == ("PrivacyBudgetSpent", 5)
    folder = RunFolder(tmp_path / "out")
    federation = read_record(folder.summary).federation
    with pytest.raises(RunFolderError, match="has spent its privacy budget"):
        resumable_run(folder, federation, federation)


def test_clients_add_noise_and_pay_also_for_trainings_that_are_late(tmp_path: Path) -> None:
    """Client k has k + 1 batches. The first one samples all of its examples, so it spends most, and it is never in
    time."""
    (tmp_path / "trace.csv").write_text("batchSeconds,bytesPerSecond\n100,1e9\n1,1e9\n1,1e9\n")
    budget = epsilon_of(divergences(1.0, 4.0, 3), DELTA) + 0.001
    project = Project.create(
        tmp_path,
        {"groups": [{"name": "a", "trace": "trace.csv"}]},
        learner=STILL,
        privacy={"differentialPrivacy": {"epsilon": f"{budget:.4f}", "noiseMultiplier": "4"}},
        aggregation={"weighting": "Participants"},
        protocol={"synchronous": {"quorumPercent": 60, "roundDeadlineSeconds": 10}},
        termination={"maxRounds": 9},
    )
    result = project.simulate("out")
    assert (result["reason"], result["rounds"], result["simulation"]["failedTasks"]) == ("PrivacyBudgetSpent", 3, 0)
    assert "a-0" in result["message"]
    w = load_file(tmp_path / "out" / "model.safetensors")["w"]
    assert w.std() == pytest.approx(4 * np.sqrt(3 * (2 + 3)) / 2, rel=0.015)
    assert spent(tmp_path / "out") == pytest.approx(epsilon_of(divergences(0.5, 4.0, 3 * 2), DELTA))


def test_clients_add_noise_to_the_metrics_of_the_stated_versions(tmp_path: Path) -> None:
    budget = {"epsilon": "3", "metrics": "Private", "evaluatedVersions": 2}
    project = Project.create(
        tmp_path, learner={"entrypoint": "clients:Deciding"}, privacy={"differentialPrivacy": budget}
    )
    project.simulate("out", "--workers", "1")
    models = json.loads((tmp_path / "out" / "summary.json").read_text())["models"]
    found = [(metric["version"], metric["name"], metric["value"]) for model in models for metric in model["metrics"]]
    assert found == [(version, "accuracy", pytest.approx(0.75, abs=0.016)) for version in (2, 4)]
    assert found[0][2] != found[1][2]


def test_the_initial_model_is_from_before_a_private_learners_first_try(tmp_path: Path) -> None:
    project = Project.create(
        tmp_path,
        learner={"entrypoint": "clients:Leaking"},
        accept=["ModelDiverged"],
        privacy={"differentialPrivacy": {"epsilon": "8", "noiseMultiplier": "4"}},
        termination={"maxRounds": 1},
    )
    project.simulate("out", "--workers", "1")
    assert load_file(tmp_path / "out" / "model.safetensors")["w"].mean() == pytest.approx(0, abs=1)


@pytest.mark.parametrize("codec", ["Float32", "Int4"])
def test_clients_share_the_noise_as_in_a_run(tmp_path: Path, codec: str) -> None:
    noise = {"epsilon": "50", "noiseMultiplier": "2", "clipNorm": "0.5", "sharedNoise": {}}
    project = Project.create(
        tmp_path,
        {"groups": [{"name": "a", "clients": 6}]},
        learner=STILL,
        privacy={"secureAggregation": {"minContributors": 4}, "differentialPrivacy": noise},
        training={"steps": 1, "batchSize": 100_000, "learningRate": "1"},
        transport={"codec": codec},
        termination={"maxRounds": 4},
    )
    project.simulate("out")
    [(examples,)] = project.query("out", "SELECT sum(examples) / 4 FROM participants")
    w, deviation = load_file(tmp_path / "out" / "model.safetensors")["w"], np.sqrt(4 * 6 / 3) * 2 * 0.5 / examples
    assert w[0] == pytest.approx(-4 * 0.5, abs=5 * deviation)
    assert w[1:].std() == pytest.approx(deviation, rel=0.015)
    assert spent(tmp_path / "out") == pytest.approx(epsilon_of(divergences(1, 2, 4), DELTA))


def test_shared_noise_is_divided_by_the_planned_batch_if_a_client_is_late(tmp_path: Path) -> None:
    noise = {"epsilon": "50", "noiseMultiplier": "2", "clipNorm": "0.5", "sharedNoise": {}}
    project = Project.create(
        tmp_path,
        {"groups": [{"name": "a", "clients": 3, "batchSeconds": 1}, {"name": "b", "clients": 1, "batchSeconds": 150}]},
        learnerGroups=[{"name": "a", "replicas": 3}, {"name": "b", "replicas": 1}],
        learner=STILL,
        privacy={"secureAggregation": {}, "differentialPrivacy": noise},
        training={"steps": 1, "batchSize": 10, "learningRate": "1"},
        protocol={"synchronous": {"roundDeadlineSeconds": 100, "quorumPercent": 75}},
        termination={"maxRounds": 1},
    )
    assert project.simulate("out")["simulation"]["usedTasks"] == 3
    w = load_file(tmp_path / "out" / "model.safetensors")["w"]
    assert w[1:].std() == pytest.approx(np.sqrt(3 / 2) * 2 * 0.5 / 10, rel=0.015)


def test_a_second_attempt_with_shared_noise_is_a_new_sum_for_which_fast_clients_pay_again(tmp_path: Path) -> None:
    noise = {"epsilon": "50", "noiseMultiplier": "2", "clipNorm": "0.5", "sharedNoise": {}}
    project = Project.create(
        tmp_path,
        {"groups": [{"name": "a", "clients": 3, "batchSeconds": 1}, {"name": "b", "clients": 1, "batchSeconds": 150}]},
        learnerGroups=[{"name": "a", "replicas": 3}, {"name": "b", "replicas": 1}],
        learner=STILL,
        privacy={"secureAggregation": {"minContributors": 4}, "differentialPrivacy": noise},
        training={"steps": 1, "batchSize": 100_000, "learningRate": "1"},
        protocol={"synchronous": {"roundDeadlineSeconds": 100}},
        termination={"maxRounds": 2},
    )
    found = project.simulate("out")["simulation"]
    assert found["usedTasks"] == 2 * 4
    [(examples,)] = project.query("out", "SELECT sum(examples) / 2 FROM participants")
    w = load_file(tmp_path / "out" / "model.safetensors")["w"]
    assert w[1:].std() == pytest.approx(np.sqrt(2 * 4 / 3) * 2 * 0.5 / examples, rel=0.015)
    assert spent(tmp_path / "out") == pytest.approx(epsilon_of(divergences(1, 2, 2 * 2), DELTA))


@pytest.mark.parametrize("options", [[], ["--no-training"]])
def test_masks_keep_their_fewest_contributors_and_upload_sixteen_bits(tmp_path: Path, options: list[str]) -> None:
    project = Project.create(
        tmp_path,
        {"groups": [{"name": "a", "clients": 6, "lostPercent": 30}]},
        learner=STILL,
        privacy={"secureAggregation": {"minContributors": 5}},
        protocol={"synchronous": {"quorumPercent": 10, "roundDeadlineSeconds": 600}},
        transport={"codec": "Int4"},
        termination={"maxRounds": 4},
    )
    project.simulate("out", *options)
    counts = project.query("out", "SELECT count(*) FROM participants WHERE standing = 'contributed' GROUP BY round")
    assert (len(counts), min(counts)) == (4, (5,))
    summary = json.loads((tmp_path / "out" / "simulation.json").read_text())
    assert summary["usedTasks"] <= summary["bytesReceived"] / (2 * 100_000) <= summary["tasks"]


def test_int4_downloads_count_the_same_without_training(tmp_path: Path) -> None:
    project = Project.create(tmp_path, learner=STILL, transport={"codec": "Int4"}, termination={"maxRounds": 4})
    real, estimated = project.simulate("real"), project.simulate("estimated", "--no-training")
    assert estimated["simulation"]["bytesSent"] == pytest.approx(real["simulation"]["bytesSent"], rel=0.01)
