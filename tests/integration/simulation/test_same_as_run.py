"""A simulation has the outcome and the warnings of a run, and the bits of a deterministic one."""

import signal
from pathlib import Path
from typing import Any

import pytest
from safetensors.numpy import load_file

from metisfl_driver.local.results.comparison import compare
from metisfl_driver.local.results.record import RunRecord
from tests.integration.simulation.commands import STATEFUL, Project
from tests.support.waiting import eventually

CUSTOM = {
    "aggregation": {"rule": "Custom", "custom": {"entrypoint": "clients:Momentum"}},
    "selection": {"type": "Custom", "custom": {"entrypoint": "clients:BySize", "learners": 3}, "minLearners": 5},
    "transport": {"codec": "Int8"},
    "learnerGroups": [{"name": "a", "replicas": 3}, {"name": "b", "replicas": 2}, {"name": "e", "role": "Evaluator"}],
    "evaluation": {"localBaseline": True},
    "parameters": {"quirk": "seeded", "quirky": "0"},
}
TORCH = {
    "learner": {"entrypoint": "metisfl_learner.examples.digits:DigitsLearner"},
    "aggregation": {"deterministic": True},
    "termination": {"maxRounds": 30, "targetMetric": {"name": "accuracy", "atLeast": "0.8"}},
}
SMALL = {"aggregation": {"deterministic": True}, "learnerGroups": [{"name": "a", "replicas": 2}]}
NAN = SMALL | {"parameters": {"quirk": "nan"}}
PRIVATE_AUC = SMALL | {
    "learner": {"entrypoint": "clients:Scoring"},
    "privacy": {"differentialPrivacy": {"epsilon": "8", "noiseMultiplier": "4"}},
}
RAISING = SMALL | {"parameters": {"quirk": "raise"}, "selection": {"minLearners": 2}}
METRICS = "SELECT version, value, examples FROM evaluations WHERE source = 'Learners' ORDER BY version, name"


def warnings_of(result: dict[str, Any]) -> list[dict[str, Any]]:
    """In a run, their order depends on which learner is faster."""
    return sorted(result["warnings"], key=lambda warning: (warning["reason"], warning["learner"]))


@pytest.mark.parametrize(
    ("spec", "reasons"),
    [
        (STATEFUL, set()),
        (STATEFUL | {"learner": {"entrypoint": "clients:Kept"}}, set()),
        pytest.param(SMALL | {"learner": {"entrypoint": "clients:KeptWithTorch"}}, set(), marks=pytest.mark.slow),
        (CUSTOM, set()),
        pytest.param(CUSTOM | {"transport": {"codec": "Int4"}}, set(), marks=pytest.mark.slow),
        pytest.param(TORCH, set(), marks=pytest.mark.slow),
        (NAN, {"MetricLeftOut", "TrainingMetricLeftOut"}),
        (PRIVATE_AUC, {"ScoresNotMasked"}),
    ],
    ids=["state", "kept", "kept-torch", "custom", "int4", "torch", "nan", "private-auc"],
)
def test_versions_metrics_and_warnings_are_those_of_a_run(
    tmp_path: Path, spec: dict[str, Any], reasons: set[str]
) -> None:
    # The bits of PyTorch's results depend on the variables with which a process starts.
    project = Project.create(tmp_path, forked=spec is not TORCH, **spec)
    run = project.finish(project.start("run", command="run"))
    assert {warning["reason"] for warning in run["warnings"]} == reasons
    for workers in ("1",) if reasons else ("1", "2"):
        simulation = project.simulate(workers, "--workers", workers)
        if "privacy" in spec:  # the noise has no seed
            assert project.bits(workers)[1] == project.bits("run")[1]
            assert simulation["privacy"] == run["privacy"]
        else:
            assert project.bits(workers) == project.bits("run")
        for found, expected in zip(project.query(workers, METRICS), project.query("run", METRICS), strict=True):
            assert found == pytest.approx(expected, rel=1e-12)
        for key in ("complete", "reason", "rounds", "evaluatorMetrics"):
            assert simulation[key] == run[key]
        assert warnings_of(simulation) == warnings_of(run)
        assert all(f"warning: {reason}" in each["text"] for reason in reasons for each in (run, simulation))
        assert "simulated clients" in (tmp_path / workers / "report.html").read_text()
    records = [RunRecord.model_validate_json((tmp_path / name / "summary.json").read_text()) for name in ("run", "1")]
    assert [time.endswith("simulated") for time in compare(["run", "1"], records).results["time"]] == [False, True]


def test_a_learner_that_always_raises_ends_both_in_its_third_round(tmp_path: Path) -> None:
    """In a run, it depends on timing how far the other learner gets in the meantime."""
    project = Project.create(tmp_path, **RAISING, termination={"maxRounds": 6})
    run, simulation = (project.finish(project.start(way, command=way), status=1) for way in ("run", "simulate"))
    for result in (run, simulation):
        assert (result["complete"], result["reason"]) == (False, "ProcessFailed")
        assert result["message"].startswith("a-1 ended: ")
        assert 2 <= result["rounds"] <= 4
        assert Path(result["report"]).exists()
    assert project.bits("simulate")[0][:3] == project.bits("run")[0][:3]
    failed = [[each for each in result["warnings"] if each["reason"] == "TaskFailed"] for result in (run, simulation)]
    assert failed[0] == failed[1]
    assert [(each["learner"], each["rounds"]) for each in failed[0]] == [("a-1", 3)]
    assert project.simulate("simulate", "--resume", "--set", "learner.parameters={quirk: none}")["rounds"] == 6


def test_a_simulation_continues_without_an_evaluator_that_always_raises(tmp_path: Path) -> None:
    evaluator = {"name": "e", "role": "Evaluator", "parameters": {"quirk": "blind", "quirky": "0"}}
    groups = [{"name": "a", "replicas": 2}, evaluator]
    result = Project.create(tmp_path, learnerGroups=groups, termination={"maxRounds": 6}).simulate("out")
    assert result["rounds"] == 6
    failed = [(each["learner"], each["rounds"]) for each in result["warnings"] if each["reason"] == "EvaluationFailed"]
    assert failed == [("e-0", 3)]


def test_an_interrupt_and_a_lost_worker_change_nothing(tmp_path: Path) -> None:
    project, marker = Project.create(tmp_path, **STATEFUL | {"selection": {}}), tmp_path / "marker"
    expected = project.simulate("plain")

    def quirk(name: str) -> list[str]:
        marker.unlink(missing_ok=True)
        return ["--set", f"learner.parameters={{quirk: {name}, marker: {marker}}}"]

    assert "a worker was lost" in project.simulate("lost", *quirk("exit"))["text"]
    assert project.bits("lost") == project.bits("plain")

    options = quirk("block")
    process = project.start("resumed", *options)
    eventually(marker.exists, "round 3", needs=[process])
    process.send_signal(signal.SIGINT)
    assert project.finish(process, status=130)["rounds"] == 2
    assert "other clients" in project.simulate("resumed", "--resume", "--no-training", status=2)["text"]
    assert "contains a simulation" in project.finish(project.start("resumed", "--resume", command="run"), 2)["text"]
    resumed = project.simulate("resumed", "--resume", *options)
    assert "connect anew" not in resumed["text"]
    assert project.bits("resumed") == project.bits("plain")
    for key in ("simulatedSeconds", "usedTasks", "usedSeconds"):
        assert resumed["simulation"][key] == pytest.approx(expected["simulation"][key], abs=1e-5)


@pytest.mark.parametrize(("fault", "status"), [("killed", 1), ("full", 3)])
def test_training_on_a_version_that_is_never_stored_leaves_no_trace(tmp_path: Path, fault: str, status: int) -> None:
    marker = {"marker": str(tmp_path / fault)}
    project = Project.create(
        tmp_path,
        aggregation={"rule": "Custom", "custom": {"entrypoint": "clients:SlowDisk", "parameters": marker}},
        transport=STATEFUL["transport"],
        parameters={"quirk": "mark", "quirky": "0", **marker},
    )
    project.simulate("resumed", status=status)
    assert (tmp_path / fault).exists()
    assert project.query("resumed", "SELECT max(version) FROM versions") == [(1,)]
    project.simulate("resumed", "--resume")
    project.simulate("plain")
    assert project.bits("resumed") == project.bits("plain")


@pytest.mark.parametrize("options", [(), ("--no-training",)], ids=["training", "no-training"])
def test_a_complete_simulation_continues_with_more_rounds(tmp_path: Path, options: tuple[str, ...]) -> None:
    """The simulated time of the first end is hours after the real time of the second start."""
    protocol = {"synchronous": {"roundDeadlineSeconds": 6000}}
    project = Project.create(tmp_path, {"groups": [{"name": "a", "batchSeconds": 1000}]}, **STATEFUL, protocol=protocol)
    expected = project.simulate("plain", *options)
    two = ("--set", "termination.maxRounds=2", *options)
    project.simulate("out", *two)
    assert "raise termination.maxRounds" in project.simulate("out", "--resume", *two, status=2)["text"]
    continued = project.simulate("out", "--resume", *options)
    assert continued["rounds"] == 4
    for key in ("simulatedSeconds", "tasks", "usedTasks", "usedSeconds"):
        assert continued["simulation"][key] == pytest.approx(expected["simulation"][key], abs=1e-5)
    if not options:
        assert project.bits("out") == project.bits("plain")


def test_a_continued_simulation_without_a_best_version_removes_the_earlier_one(tmp_path: Path) -> None:
    Project.create(tmp_path, termination={"maxRounds": 1}).simulate("out")
    (tmp_path / "out" / "best.safetensors").write_text("of the first part")
    assert Project.create(tmp_path, termination={"maxRounds": 2}).simulate("out", "--resume")["best"] is None
    assert not (tmp_path / "out" / "best.safetensors").exists()


@pytest.mark.parametrize("command", ["simulate", "run"])
@pytest.mark.usefixtures("preloaded_torch")
def test_learners_fit_the_frozen_tensors_of_an_earlier_release(tmp_path: Path, command: str) -> None:
    learner, groups = {"entrypoint": "clients:Compiled"}, [{"name": "a", "replicas": 1}]
    project = Project.create(tmp_path, learner=learner, learnerGroups=groups)
    earlier = ("--set", "termination.maxRounds=1", "--set", "learner.parameters={earlier: x}")
    project.finish(project.start("out", *earlier, command=command))
    assert project.finish(project.start("out", "--resume", command=command))["rounds"] == 4


def test_all_clients_get_the_frozen_tensors_of_the_federation(tmp_path: Path) -> None:
    project = Project.create(tmp_path, learner={"entrypoint": "clients:WithOwnBase"}, termination={"maxRounds": 1})
    result = project.simulate("out", "--workers", "1")
    assert result["metrics"]["base"] == load_file(tmp_path / "out" / "model.safetensors")["base"][0] == 1


def test_a_controller_that_dies_is_reported_with_the_end_of_its_log(tmp_path: Path) -> None:
    selection = {"type": "Custom", "custom": {"entrypoint": "clients:Exhausting", "learners": 3}}
    result = Project.create(tmp_path, selection=selection).simulate("out", "--workers", "1", status=1)
    assert result["reason"] == "ProcessFailed"
    assert result["message"] == "the controller's process has ended with status 9"
    assert "the last words" in str(result)
