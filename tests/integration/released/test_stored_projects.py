"""The projects that `metisfl new` wrote since 0.5.0 run, continue and predict unedited."""

import json
import re
import sys

import pandas as pd
import pytest

import metisfl
from tests.integration.released.archives import ARCHIVES
from tests.integration.released.machine import Machine
from tests.integration.released.projects import PROJECT_ROUNDS, PROJECTS, predict, run_project
from tests.integration.released.release import since, unpacked
from tests.integration.released.rotating import each_of

pytestmark = pytest.mark.usefixtures("preloaded_torch")

VERSIONS = ["0.5.0", "0.6.0", "0.7.0", *since("0.10.0")]
FIRST_PROJECTS = ["classification", "regression", "images"]
NUMBER = re.compile(r"-?\d+\.?\d*")
WRONG_SPLIT = {"ClassesDiffer", "ExamplesRepeated", "ExamplesShared", "HeldOutExamplesTrained", "SplitChanged"}


def projects_of(versions):
    """One case for each project of each release."""
    return [
        pytest.param(version, name, marks=case.marks)
        for version, case in zip(versions, each_of(versions), strict=True)
        for name in (PROJECTS if version in since("0.10.0") else FIRST_PROJECTS)
    ]


@pytest.fixture
def machine(version, name, tmp_path):
    return Machine(unpacked(ARCHIVES[version], tmp_path, f"projects/{name}"))


def summary_of(machine, run):
    return json.loads((machine.folder / run / "summary.json").read_text())


def examples_of(summary):
    learners = summary["document"]["learners"]
    return {each["id"]: (each["trainExamples"], each["testExamples"]) for each in learners}


def losses_of(summary):
    return [metric["value"] for each in summary["rounds"] for metric in each["metrics"] if metric["name"] == "loss"]


def reasons_of(summary):
    return {each["reason"] for each in summary["warnings"]}


@pytest.mark.parametrize("name", FIRST_PROJECTS)
@pytest.mark.parametrize("version", each_of(VERSIONS))
def test_a_new_run_divides_the_data_and_learns_as_before(machine):
    run_project(machine, PROJECT_ROUNDS, "--output", "again", "--set", "training.seed=1")
    before = summary_of(machine, "trained")
    now = summary_of(machine, "again")
    assert examples_of(now) == examples_of(before)
    # The stored run began with other random weights. Without training, the loss would be 0.7 or more.
    assert losses_of(now)[-1] == pytest.approx(losses_of(before)[-1], abs=0.05)
    assert not reasons_of(now) & WRONG_SPLIT


@pytest.mark.parametrize(("version", "name"), projects_of(VERSIONS))
def test_a_stored_run_continues_with_the_same_examples(machine, version):
    before = summary_of(machine, "trained")
    run_project(machine, PROJECT_ROUNDS + 1, "--output", "trained", "--resume")
    now = summary_of(machine, "trained")
    assert examples_of(now) == examples_of(before)
    *earlier, last = losses_of(now)
    assert earlier[:-1] == losses_of(before)[:-1]
    # The learners evaluate the last stored version again in float32, whose rounding depends on the processor.
    assert earlier[-1] == pytest.approx(losses_of(before)[-1], rel=1e-6)
    # Since 0.10.0, the projects for tables reach their lowest loss within the stored rounds, and then vary around it.
    assert last < earlier[-1] + (0.05 if version in since("0.10.0") else 0)
    assert not reasons_of(now) & {"PartitionsChanged", "SettingsChanged", *WRONG_SPLIT}


@pytest.mark.parametrize("name", FIRST_PROJECTS)
@pytest.mark.parametrize("version", each_of(VERSIONS))
def test_a_stored_model_gives_the_same_predictions(machine):
    before = (machine.folder / "predictions.txt").read_text()
    now = predict(machine, "trained")
    assert NUMBER.split(now) == NUMBER.split(before)
    # Another processor can round the last printed digit differently.
    assert numbers_in(now) == pytest.approx(numbers_in(before), abs=0.011)


@pytest.mark.parametrize("name", ["images"])
@pytest.mark.parametrize("version", each_of(["0.7.0", *since("0.10.0")]))
def test_the_command_predicts_for_a_stored_run_as_its_script_did(machine, name, monkeypatch, capsys):
    """Earlier projects have no `create_predictor`, so only their script predicts."""
    monkeypatch.chdir(machine.folder)
    metisfl.predict("trained/model.safetensors", PROJECTS[name][0], sys.stdout, project=".")
    before = (machine.folder / "predictions.txt").read_text()
    now = capsys.readouterr()
    assert NUMBER.split(now.out) == NUMBER.split(before)
    assert numbers_in(now.out) == pytest.approx(numbers_in(before), abs=0.011)
    assert "warning" not in now.err


@pytest.mark.parametrize("source", ["./trained", "archive.tar"])
@pytest.mark.parametrize(("version", "name"), projects_of(["0.7.0", *since("0.10.0")]))
def test_the_code_that_a_run_has_kept_predicts_the_same(machine, name, source):
    folder = machine.folder
    (folder / "learner.py").unlink()
    machine.metisfl("predict", source, PROJECTS[name][0], "-o", "today.csv")
    now, before = (pd.read_csv(folder / file) for file in ("today.csv", "predictions.csv"))
    pd.testing.assert_frame_equal(now, before, rtol=1e-4, atol=1e-4)


def numbers_in(text):
    return [float(number) for number in NUMBER.findall(text)]
