"""Simulated time, losses and traffic, against values that are worked out by hand."""

import json
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from safetensors.numpy import load_file

import metisfl
from tests.integration.simulation.commands import Project

MODEL_BYTES = 32
DURATIONS = "SELECT ended_at - started_at FROM rounds ORDER BY number"


def test_time_waste_and_traffic_with_a_straggler(tmp_path: Path) -> None:
    """Client k trains on k + 1 batches. With 1 s for each transfer, they take 3, 4, 5, 6 and 52 s."""
    (tmp_path / "trace.csv").write_text("batchSeconds,bytesPerSecond\n" + "1,32\n" * 4 + "10,32\n")
    project = Project.create(
        tmp_path,
        {"groups": [{"name": "a", "trace": "trace.csv"}]},
        protocol={"synchronous": {"quorumPercent": 80, "roundDeadlineSeconds": 20}},
    )
    result = project.simulate("out")
    assert project.query("out", DURATIONS) == [(20.0,)] * 4
    # The straggler's metrics arrive before it trains.
    assert project.query("out", "SELECT DISTINCT examples FROM evaluations") == [(25,)]
    found = result["simulation"]
    assert (found["simulatedSeconds"], found["tasks"], found["usedTasks"]) == (4 * 20 + 1, 20, 16)
    assert (found["usedSeconds"], found["wastedSeconds"]) == (4 * 18, 4 * 20)
    assert (found["bytesSent"], found["bytesReceived"]) == (25 * MODEL_BYTES, 16 * MODEL_BYTES)
    assert found["neverChosen"] == {"a": 0}
    assert "of a sample" not in result["text"]
    learners = json.loads((tmp_path / "out" / "summary.json").read_text())["document"]["learners"]
    assert [(each["trainExamples"], each["testExamples"]) for each in learners] == [(10 * k, 5) for k in range(1, 6)]


def crowd(clients: int) -> dict[str, Any]:
    group = {"name": "a", "clients": clients, "batchSeconds": {"median": 20, "sigma": 1}, "bytesPerSecond": 100}
    return {"maxConnected": 40, "groups": [group | {"lostPercent": 10, "availablePercent": 50}]}


ROUNDS = {
    "selection": {"type": "Random", "random": {"fraction": "0.25"}},
    "protocol": {"synchronous": {"overSelect": 3, "quorumPercent": 50}},
}
LATE = ROUNDS | {"protocol": {"synchronous": {"overSelect": 3, "quorumPercent": 50, "lateUpdates": "NextRound"}}}
SEMI = ROUNDS | {"protocol": {"type": "SemiSynchronous", "semiSynchronous": {"quorumPercent": 50}}}
BUFFERED = {"protocol": {"type": "Asynchronous", "asynchronous": {"bufferSize": 10}}}


@pytest.mark.parametrize("spec", [ROUNDS, LATE, SEMI, BUFFERED], ids=["rounds", "late", "semi", "buffered"])
def test_a_crowd_gives_the_same_result_with_any_number_of_workers(tmp_path: Path, spec: dict[str, Any]) -> None:
    project = Project.create(tmp_path, crowd(2000), termination={"maxRounds": 20}, **spec)
    one, two = (project.simulate(workers, "--workers", workers) for workers in ("1", "2"))
    assert project.bits("1") == project.bits("2")
    found = one["simulation"]
    assert {key: value for key, value in found.items() if "real" not in key}.items() <= two["simulation"].items()
    assert one["metrics"]["loss"] < 0.3 * project.query("1", "SELECT value FROM evaluations WHERE version = 0")[0][0]
    assert found["usedTasks"] == len(project.query("1", "SELECT id FROM tasks"))
    assert 0.02 < found["lostTasks"] / found["tasks"] < 0.2
    never = set((tmp_path / "1" / "never-chosen.txt").read_text().split())
    took_part = {name for (name,) in project.query("1", "SELECT learner FROM participants")}
    assert len(never) == found["neverChosen"]["a"] >= 2000 - found["tasks"]
    assert len(took_part) > 100
    assert not never & took_part


@pytest.mark.parametrize(
    "protocol", [{}, {"quorumPercent": 50, "roundDeadlineSeconds": 10}], ids=["the last one", "the late ones"]
)
def test_slow_clients_of_a_crowd_are_not_selected_more_often(tmp_path: Path, protocol: dict[str, Any]) -> None:
    """Thirty rounds draw 600 of 2,000 clients. By chance, one is drawn more than five times in 0.2 % of such runs."""
    group = {"name": "a", "clients": 2000, "batchSeconds": {"median": 2, "sigma": 1}}
    spec = {"termination": {"maxRounds": 30}, "protocol": {"synchronous": protocol}}
    project = Project.create(tmp_path, {"maxConnected": 20, "groups": [group]}, **spec)
    project.simulate("out", "--no-training")
    assert set(project.query("out", "SELECT count(*) FROM participants GROUP BY round")) == {(20,)}
    assert max(project.query("out", "SELECT count(*) FROM participants GROUP BY learner")) <= (5,)


def test_a_crowd_is_told_that_metrics_are_of_a_sample_and_that_resuming_changes_participants(tmp_path: Path) -> None:
    project = Project.create(tmp_path, crowd(200), termination={"maxRounds": 2}, **ROUNDS)
    text = project.simulate("out")["text"]
    assert "metrics are those of a sample, because at most 40 of 200 are connected at once" in text
    assert "connect anew" not in text
    assert "connect anew" in project.simulate("out", "--resume", "--set", "termination.maxRounds=3")["text"]


def test_resuming_says_that_it_changes_a_simulation_whose_tasks_outlive_versions(tmp_path: Path) -> None:
    project = Project.create(tmp_path, termination={"maxRounds": 2}, protocol={"type": "Asynchronous"})
    project.simulate("out")
    assert "connect anew" in project.simulate("out", "--resume", "--set", "termination.maxRounds=3")["text"]


@pytest.mark.parametrize(
    "spec", [ROUNDS | {"evaluation": {"localBaseline": True}}, BUFFERED], ids=["rounds", "buffered"]
)
def test_times_and_traffic_are_the_same_without_training(tmp_path: Path, spec: dict[str, Any]) -> None:
    """The clients' sizes come from the trace in one case, and from their class in the other."""
    rows = "".join(f"{1 + k % 7},{20 + k},10,{10 * (k % 5 + 1)}\n" for k in range(300))
    (tmp_path / "t.csv").write_text("batchSeconds,bytesPerSecond,lostPercent,examples\n" + rows)
    project = Project.create(tmp_path, {"maxConnected": 40, "groups": [{"name": "a", "trace": "t.csv"}]}, **spec)
    real, timed = project.simulate("real")["simulation"], project.simulate("timed", "--no-training")["simulation"]
    assert {key: value for key, value in real.items() if "real" not in key}.items() <= timed.items()


def test_wrong_input_from_python_raises_a_run_error(tmp_path: Path) -> None:
    Project.create(tmp_path)
    with pytest.raises(metisfl.RunError, match=r"absent\.yaml"):
        metisfl.simulate(tmp_path / "federation.yaml", population=tmp_path / "absent.yaml", output=tmp_path / "out")
    assert not (tmp_path / "out").exists()


def test_without_training_from_python(tmp_path: Path) -> None:
    target = {"maxRounds": 30, "targetMetric": {"name": "loss", "atMost": "1000"}}
    Project.create(tmp_path, termination=target, transport={"codec": "BFloat16"}, **ROUNDS)
    result = metisfl.simulate(
        tmp_path / "federation.yaml", population=crowd(50_000), training=False, output=tmp_path / "out", progress=False
    )
    found = result.simulation
    assert (result.rounds, found.clients, found.seconds_to_target) == (30, 50_000, None)
    assert 30 * 5 <= found.used_tasks <= 30 * 10 < found.tasks
    assert found.used_tasks * MODEL_BYTES / 2 <= found.bytes_received < found.tasks * MODEL_BYTES / 2
    assert not result.model_file.exists()
    assert result.warnings == []


def test_the_time_to_the_target_is_that_of_its_version(tmp_path: Path) -> None:
    target = {"maxRounds": 50, "targetMetric": {"name": "loss", "atMost": "20"}}
    result = Project.create(tmp_path, {"groups": [{"name": "a", "batchSeconds": 2}]}, termination=target).simulate(
        "out"
    )
    assert result["reason"] == "TargetMetricReached"
    assert result["simulation"]["secondsToTarget"] == pytest.approx(5 * 2 * result["rounds"])


@pytest.mark.parametrize(
    ("parameters", "status", "text"),
    [
        ({"quirk": "raise"}, 1, "a-1 ended: train() raised ValueError: no luck (clients.py, line"),
        ({"quirk": "attribute", "quirky": "0"}, 0, "LearnerNotRepeatable"),
        ({"quirk": "shape"}, 1, "a-1: "),
    ],
)
def test_problems_of_the_learner_are_named(tmp_path: Path, parameters: dict[str, str], status: int, text: str) -> None:
    assert text in Project.create(tmp_path, parameters=parameters).simulate("out", status=status)["text"]


def test_batches_that_differ_from_the_simulated_time_are_logged(tmp_path: Path) -> None:
    Project.create(tmp_path, parameters={"quirk": "size"}).simulate("out")
    log = (tmp_path / "out" / "logs" / "controller.log").read_text()
    assert "reports 2 batches, but its simulated time is that of 1" in log


def test_a_task_that_fails_in_several_rounds_is_printed_once_and_counted(tmp_path: Path) -> None:
    result = Project.create(tmp_path, parameters={"quirk": "flaky"}).simulate("out")
    (line,) = [line for line in result["text"].splitlines() if "warning: TaskFailed (a-1" in line]
    assert "train() raised ValueError: no luck (clients.py, line" in line
    (warning,) = [each for each in result["warnings"] if each["reason"] == "TaskFailed"]
    assert (warning["learner"], warning["rounds"]) == ("a-1", 3)


@pytest.mark.parametrize("codec", ["Float32", "Int8"])
def test_a_model_that_is_not_finite_is_left_out_of_its_round(tmp_path: Path, codec: str) -> None:
    """The controller does not search a whole model again, so this depends on the worker's check."""
    project = Project.create(tmp_path, parameters={"quirk": "diverge"}, transport={"codec": codec})
    (warning,) = [each for each in project.simulate("out")["warnings"] if each["learner"] == "a-1"]
    assert (warning["reason"], warning["lastRound"]) == ("TaskFailed", 2)
    assert "nan or infinity in 8 of 8 values of tensor 'w'" in warning["message"]
    assert np.isfinite(load_file(tmp_path / "out" / "model.safetensors")["w"]).all()


def test_too_few_available_clients_end_the_simulation(tmp_path: Path) -> None:
    result = Project.create(tmp_path, {"groups": [{"name": "a", "availablePercent": 1}]}).simulate("out", status=1)
    assert "a round needs 5; lower spec.selection.minLearners" in result["message"]
