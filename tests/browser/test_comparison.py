"""The page of `metisfl compare`, and pooled metrics and the best version in a report."""

from datetime import timedelta

import pytest
from click.testing import CliRunner

from metisfl.api import BestVersion, ComparedNames, ConfusionMatrix, MetricValue
from metisfl.display.formatting import duration, training_time
from metisfl_cli.main import main
from metisfl_driver.local.results.comparison import compare
from metisfl_driver.local.results.report import write_report
from tests.support.local_samples import record
from tests.support.written_runs import MARKUP, write_run


@pytest.mark.parametrize("width", [1280, 400])
def test_each_run_has_a_curve_over_rounds_time_and_traffic(browser, tmp_path, width):
    runs = [write_run(tmp_path / "a", 3), write_run(tmp_path / MARKUP, 6, learner={"parameters": {"x": MARKUP}})]
    assert CliRunner().invoke(main, ["compare", *map(str, runs), "-o", str(tmp_path / "page.html")]).exit_code == 0
    browser.complaints()
    browser.show(tmp_path / "page.html", width)
    curves = "return [...document.querySelectorAll('figure')].map(each => each.querySelectorAll('path.curve').length)"
    browser.until(lambda: browser.run(curves)[:3] == [2, 2, 2], "the curves")
    assert browser.text("#settings").count(MARKUP) == 2
    assert MARKUP in browser.text(".legend")
    assert browser.run("return [document.images.length, document.documentElement.scrollWidth]")[0] == 0
    assert browser.run("return document.documentElement.scrollWidth") <= width
    assert browser.complaints() == []


def test_runs_with_other_seeds_share_a_curve_with_a_band(browser, tmp_path):
    runs = [write_run(tmp_path / f"seed-{seed}", 3, training={"seed": seed}) for seed in (1, 2)]
    runs.append(write_run(tmp_path / "int8", 3, transport={"codec": "Int8"}))
    assert CliRunner().invoke(main, ["compare", *map(str, runs), "-o", str(tmp_path / "page.html")]).exit_code == 0
    browser.show(tmp_path / "page.html")
    paths = (
        "return ['.curve', '.deviation'].map(kind => document.querySelector('figure').querySelectorAll(kind).length)"
    )
    browser.until(lambda: browser.run(paths) == [2, 1], "two curves and a band")
    assert "one standard deviation" in browser.text("#results")


@pytest.mark.parametrize(
    ("names", "text"),
    [
        ([], "No names were compared"),
        ([ComparedNames(kind="classes", count=2, unchecked=["a-0"], unchecked_count=1)], "classes (2, not at a-0)"),
    ],
)
def test_a_report_says_which_names_were_compared(browser, tmp_path, names, text):
    made = record(1)
    document = made.document.model_copy(update={"compared_names": names})
    write_report(made.model_copy(update={"document": document}), tmp_path / "report.html")
    browser.show(tmp_path / "report.html")
    assert text in browser.text("#names")


def test_an_interruption_is_not_part_of_a_runs_time():
    made, away = record(4), timedelta(minutes=18)
    later = [
        each.model_copy(update={"started_at": each.started_at + away, "ended_at": each.ended_at + away})
        for each in made.rounds[2:]
    ]
    document = made.document.model_copy(update={"completion_time": later[-1].ended_at, "inactive_seconds": 18 * 60})
    resumed = made.model_copy(update={"rounds": [*made.rounds[:2], *later], "document": document})
    comparison = compare(["at once", "resumed"], [made, resumed])
    assert len(set(comparison.results["time"])) == 1
    assert [point.seconds for point in comparison.curves["loss"][1]] == [2, 4, 6, 8]


def test_a_phone_shows_the_values_of_all_runs_with_their_names(browser, tmp_path):
    runs = [write_run(tmp_path / f"learning-rate-{rounds}", rounds) for rounds in (2, 3, 4, 5)]
    assert CliRunner().invoke(main, ["compare", *map(str, runs), "-o", str(tmp_path / "page.html")]).exit_code == 0
    browser.show(tmp_path / "page.html", 390)
    cells = "[...document.querySelectorAll('#results tbody tr:first-child td:not(:first-child)')]"
    names = browser.run(f"return {cells}.map(cell => getComputedStyle(cell, '::before').content)")
    assert names == [f'"{run.name}"' for run in runs]
    assert max(browser.run(f"return {cells}.map(cell => cell.getBoundingClientRect().right)")) <= 390


def test_a_report_has_the_terminals_time_the_best_version_and_the_confusion_matrix(browser, tmp_path):
    made = record(4)
    held_out = sum(learner.test_examples for learner in made.document.learners)
    f1 = MetricValue(name="f1", value=0.8, version=4, examples=held_out, pooled=True)
    document = made.document.model_copy(
        update={
            "metrics": [*made.document.metrics, f1],
            "best": BestVersion(version=2, metric="loss", source="Learners", value=0.25),
            "confusion_matrices": [
                ConfusionMatrix(version=4, source="Learners", counts=[[5, 1], [0, 3]]),
                ConfusionMatrix(version=4, source="Evaluators", counts=[[2, 0], [1, 4]], classes=["ant", "<bee>"]),
            ],
        }
    )
    write_report(made.model_copy(update={"document": document}), tmp_path / "report.html")
    browser.show(tmp_path / "report.html")
    assert browser.text("#elapsed") == duration(training_time(document, made.created_at))
    figures = " ".join(browser.text("#figures").split())
    assert "f1 0.8 version 4, pooled baseline accuracy 0.6667 always answering class 0" in figures
    assert "best loss 0.25 version 2" in figures
    assert "mean over sites" in figures
    assert browser.text("#confusion tbody").split() == ["0", "5", "1", "1", "0", "3"]
    assert "predicted <bee> ant 2 0 <bee> 1 4" in " ".join(browser.text("#confusion").lower().split())
