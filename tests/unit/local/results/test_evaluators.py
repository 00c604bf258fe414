"""Metrics by evaluators beside the learners' own: in words, and on the terminal."""

import io
from datetime import timedelta
from pathlib import Path
from typing import Any

import yaml
from rich.console import Console

from metisfl.api import MetricValue
from metisfl.display.formatting import goal, shape
from metisfl.spec import Federation, parse_federation
from metisfl_driver.display.interface import Snapshot
from metisfl_driver.display.live import frame
from metisfl_driver.display.trends import Trend, trends
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.results.outcome import Outcome, result_lines
from tests.support.local_samples import START, YAML, judged


def federation(**spec: Any) -> Federation:
    document = yaml.safe_load(YAML)
    document["spec"]["learnerGroups"].append({"name": "judge", "role": "Evaluator"})
    document["spec"].update(spec)
    return parse_federation(document)


def test_the_goal_says_that_a_plateau_is_counted_once_gradient_steps_have_begun() -> None:
    found = federation(
        training={"gradientSteps": {"localRounds": 10}},
        termination={"maxRounds": 60, "plateau": {"metric": "loss", "goal": "Minimise", "rounds": 4}},
    )
    assert goal(found) == "at most 60 rounds, until loss has not improved for 4 versions after version 10"


def test_the_goal_and_the_shape_name_selection_evaluators_and_every_end() -> None:
    found = federation(
        selection={"type": "PerGroup", "perGroup": {"learners": 1}},
        termination={
            "maxRounds": 5,
            "targetMetric": {"name": "accuracy", "atLeast": "0.9", "patience": 2, "source": "Evaluators"},
            "plateau": {"metric": "loss", "goal": "Minimise", "rounds": 4, "minDelta": "0.005"},
        },
    )
    assert goal(found) == (
        "at most 5 rounds, until evaluators' accuracy ≥ 0.9 for 2 versions in a row, "
        "until loss has not improved by more than 0.005 for 4 versions"
    )
    assert ", 1 evaluator, Synchronous, FedAvg, selection PerGroup" in shape(found)


def test_trends_and_the_frame_show_them_apart() -> None:
    run = judged()
    found = trends(run.document, run.rounds)
    assert found["evaluators' accuracy"] == Trend(3, [0.5, 0.75])
    assert found["accuracy"].values[-1] != 0.75
    console = Console(file=io.StringIO(), width=110, height=40)
    console.print(frame(federation(), Snapshot(run.document, run.rounds, {}, START + timedelta(seconds=9)), 100, 40))
    assert isinstance(console.file, io.StringIO)
    lines = console.file.getvalue().splitlines()
    assert any("judge-0" in line and "360 held out" in line for line in lines)
    assert any("evaluators' accuracy" in line and "0.75" in line for line in lines)


def test_the_end_of_a_run_tells_both(tmp_path: Path) -> None:
    accuracy = MetricValue(name="accuracy", value=0.5, version=3, examples=360)
    document = judged().document.model_copy(update={"metrics": [accuracy]})
    outcome = Outcome(True, True, "Plateau", "", 3, 1.0, document=document)
    assert outcome.as_json()["evaluatorMetrics"] == {"accuracy": 0.75}
    lines = result_lines(outcome, RunFolder(tmp_path), "metisfl run")
    assert "  accuracy             0.5 (version 3), mean over sites" in lines
    assert "  evaluators' accuracy 0.75 (version 3), mean over sites" in lines
