"""What a run tells at its end."""

import json
from pathlib import Path

import pytest

from metisfl import find_model
from metisfl.api import MetricValue, PrivacyDocument, ResultDocument, TrainedOn, WarningDocument
from metisfl.display.warnings import NewWarnings
from metisfl.faults import Fault, stop_message
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.results.comparison import compare
from metisfl_driver.local.results.outcome import Outcome, result_lines
from metisfl_driver.local.results.record import RunRecord, upgraded
from metisfl_driver.local.run import conclude, interrupted
from tests.support.local_samples import by_evaluators, federation_document, judged, learner, overfitted, record, rounds


def changed(run: RunRecord, **fields: object) -> RunRecord:
    return run.model_copy(update={"document": run.document.model_copy(update=fields)})


def test_metrics_are_told_with_their_versions(tmp_path: Path) -> None:
    accuracy = MetricValue(name="accuracy", value=0.5, version=3, examples=360)
    run = changed(record(3), metrics=[accuracy], evaluator_metrics=by_evaluators(2, 0.75))
    folder = RunFolder(tmp_path)
    assert result_lines(concluded(folder, run), folder, "")[1:3] == [
        "  accuracy             0.5 (version 3), mean over sites",
        "  evaluators' accuracy 0.75 (version 2), mean over sites",
    ]


def test_a_language_models_summary_has_the_perplexity_before(tmp_path: Path) -> None:
    loss = MetricValue(name="loss", value=1.5, version=3, examples=360, tokens=9000)
    perplexity = MetricValue(name="perplexity", value=4.5, version=3, examples=360, pooled=True, before=20)
    folder = RunFolder(tmp_path)
    outcome = concluded(folder, changed(record(3), metrics=[loss, perplexity]))
    assert result_lines(outcome, folder, "")[1:3] == [
        "  loss       1.5 (version 3), mean over tokens",
        "  perplexity 4.5 (version 3), pooled, 20 before training",
    ]
    assert outcome.as_json()["result"]["beforeTraining"] == {"perplexity": 20}


@pytest.mark.parametrize(
    ("final", "interrupted", "last"),
    [
        (False, True, "continue with: metisfl run f.yaml --resume"),
        (False, False, "after fixing this, continue with: metisfl run f.yaml --resume"),
        (True, False, "after fixing this, continue with: metisfl run f.yaml --resume"),
    ],
)
def test_a_run_that_can_go_on_says_how(tmp_path: Path, final: bool, interrupted: bool, last: str) -> None:
    outcome = Outcome(
        complete=False,
        final=final,
        reason="ProcessFailed",
        message="silo-0 ended",
        rounds=3,
        seconds=1.0,
        interrupted=interrupted,
    )
    lines = result_lines(outcome, RunFolder(tmp_path), "metisfl run f.yaml --resume")
    assert [line for line in lines if "continue with" in line] == [last]


@pytest.mark.parametrize(("fault", "resumes"), [("ModelDiverged", False), ("UnitsDiffer", False), ("RowsLost", True)])
def test_a_repair_is_only_resumed_if_that_can_work(tmp_path: Path, fault: str, resumes: bool) -> None:
    said = stop_message(Fault(fault), "something is wrong")
    outcome = Outcome(complete=False, final=True, reason="", message="", rounds=3, seconds=1.0, fault=Fault(fault))
    advice = result_lines(outcome, RunFolder(tmp_path), "resume")[-1]
    assert advice.startswith("after fixing this, continue" if resumes else "after fixing this, start a new run")
    assert ("new run" in said) != resumes


def test_a_run_whose_tracker_failed_says_how_to_send_its_metrics(tmp_path: Path) -> None:
    warnings = [WarningDocument(reason="TrackingFailed", message="the server cannot be reached")]
    outcome = Outcome(complete=True, final=True, reason="", message="", rounds=3, seconds=1.0, warnings=warnings)
    assert "metisfl track " in result_lines(outcome, RunFolder(tmp_path), "")[-1]


@pytest.mark.parametrize(("is_untrained", "told"), [(True, "is untrained"), (False, "is the initial model")])
def test_a_result_on_which_no_round_has_improved_is_named(tmp_path: Path, is_untrained: bool, told: str) -> None:
    best = overfitted().document.best.model_copy(update={"version": 0})
    run = changed(record(3), best=best, result=ResultDocument(version=0, sha256="cd" * 32, untrained=is_untrained))
    folder = RunFolder(tmp_path)
    assert f"  note     the result {told}" in "\n".join(result_lines(concluded(folder, run), folder, ""))


@pytest.mark.parametrize("examples", [400, 900])
def test_a_result_from_before_the_data_grew_is_named(tmp_path: Path, examples: int) -> None:
    site = learner("a-0").model_copy(update={"train_examples": examples, "usable_rows": examples + 90})
    run = changed(overfitted(), learners=[site], trained_on=TrainedOn(examples=400, learners=1, members=1))
    folder = RunFolder(tmp_path)
    text = "\n".join(result_lines(concluded(folder, run), folder, ""))
    assert ("on 400 of today's" in text) == (examples > 400)


def test_an_asynchronous_run_counts_versions(tmp_path: Path) -> None:
    latest = federation_document(rounds(2)).model_copy(update={"protocol": "Asynchronous"})
    lines = result_lines(interrupted(latest, "stopped", 1.0), RunFolder(tmp_path), "resume")
    assert lines[0].startswith("interrupted after 2 versions")


def test_an_interrupted_run_shows_the_errors_of_private_metrics_and_what_was_spent(tmp_path: Path) -> None:
    auc = MetricValue(name="auc", value=0.79, version=2, examples=600, pooled=True, error=0.021)
    privacy = PrivacyDocument(unit="Person", epsilon=2.0, budget=3.0, delta=1e-5)
    latest = federation_document(rounds(2)).model_copy(update={"metrics": [auc], "privacy": privacy})
    text = "\n".join(result_lines(interrupted(latest, "stopped", 1.0), RunFolder(tmp_path), "resume"))
    assert "interrupted after 2 rounds" in text
    assert "0.79 ± 0.021 (version 2)" in text
    assert "ε 2 of 3 for each person" in text


def test_an_interrupted_run_says_if_a_site_has_not_evaluated_its_metric(tmp_path: Path) -> None:
    auc = MetricValue(name="auc", value=0.79, version=2, examples=270, pooled=True, error=0.021)
    latest = federation_document(rounds(2)).model_copy(update={"metrics": [auc]})
    lines = result_lines(interrupted(latest, "stopped", 1.0), RunFolder(tmp_path), "resume")
    noise = "± is the standard error of the privacy noise"
    assert lines[1] == f"  auc      0.79 ± 0.021 (version 2), pooled, on 270 of 360 held-out examples, {noise}"


def test_the_text_of_a_warning_is_printed_once(tmp_path: Path) -> None:
    first, second = (WarningDocument(reason="RowsDropped", learner=name, message="no label") for name in ("a", "b"))
    late = WarningDocument(reason="ModelDiverged", message="loss has risen")
    during = NewWarnings()
    assert during.lines([first]) == ["warning: RowsDropped (a): no label"]
    assert during.lines([first, second]) == ["warning: RowsDropped (b): as above"]
    outcome = Outcome(True, True, "", "", 3, 1.0, warnings=[first, second, late], shown_warnings=during.shown)
    assert result_lines(outcome, RunFolder(tmp_path), "")[1:] == [
        "warning: ModelDiverged: loss has risen",
        "see the warnings above: RowsDropped",
    ]


def concluded(folder: RunFolder, run: RunRecord) -> Outcome:
    for file in (folder.federation, folder.model, folder.best, folder.final):
        file.write_text(run.federation_yaml)
    return conclude(folder, upgraded(run), [folder.model, folder.best, folder.final], None, {}, 1.0, lambda *_: None)


@pytest.mark.parametrize(("absent", "remark"), [(0, ""), (34, ", on {0:,} of {1:,} held-out examples")])
def test_a_metric_says_if_a_site_has_not_evaluated_the_result(tmp_path: Path, absent: int, remark: str) -> None:
    run = overfitted()
    evaluated = run.result.metrics[0].examples
    learners = [
        run.document.learners[0].model_copy(update={"test_examples": examples, "contributions": count})
        for examples, count in [(evaluated, 2), (absent, 1), (500, 0)]
    ]
    run = run.model_copy(update={"document": run.document.model_copy(update={"learners": learners})})
    folder = RunFolder(tmp_path)
    lines = result_lines(concluded(folder, run), folder, "")
    remark = remark.format(evaluated, evaluated + absent)
    assert lines[1] == f"  accuracy 0.97 (version 2), mean over sites{remark}"
    assert lines[3].endswith(f"model.safetensors (version 2, loss 0.25{remark})")


def test_the_best_version_is_the_result(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    folder = RunFolder(tmp_path)
    outcome = concluded(folder, overfitted())
    assert result_lines(outcome, folder, "")[1:5] == [
        "  accuracy 0.97 (version 2), mean over sites",
        "  loss     0.25 (version 2), mean over sites",
        "  model    model.safetensors (version 2, loss 0.25)",
        "  final    final.safetensors (version 4, loss 0.555)",
    ]
    document = json.loads(json.dumps(outcome.as_json()))
    assert document["best"]["metrics"] == {"accuracy": 0.97, "loss": 0.25}
    assert document["result"] == {"version": 2, "model": str(folder.model), "metrics": document["best"]["metrics"]}
    assert (document["model"], document["metrics"]) == (str(folder.model), document["best"]["metrics"])
    assert (document["final"]["model"], document["final"]["metrics"]["loss"]) == (
        str(folder.final),
        pytest.approx(0.555),
    )
    assert compare(["run"], [upgraded(overfitted())]).results["loss (mean over sites)"] == ["0.25 (version 2)"]

    assert find_model(tmp_path) == folder.best
    assert find_model(folder.model) == folder.model
    folder.best.unlink()
    assert find_model(tmp_path) == folder.model
    with pytest.raises(FileNotFoundError, match="neither a model file nor"):
        find_model(tmp_path / "absent")


def test_the_last_versions_bounds_are_not_missed_if_the_result_has_the_value(tmp_path: Path) -> None:
    bounds = [MetricValue(name=f"accuracy_at_{end}", value=0.5, version=4, examples=9) for end in ("least", "most")]
    folder = RunFolder(tmp_path)
    lines = result_lines(concluded(folder, changed(overfitted(), metrics=bounds)), folder, "")
    assert [line.split()[:2] for line in lines if line.startswith("  accuracy")] == [["accuracy", "0.97"]]


def test_a_mean_that_lacks_an_evaluator_says_so(tmp_path: Path) -> None:
    run = judged()
    (judge,) = run.document.evaluators
    line = "  evaluators' accuracy 0.75 (version 3), mean over sites"
    folder = RunFolder(tmp_path)
    assert line in result_lines(concluded(folder, run), folder, "")

    evaluators = [judge, judge.model_copy(update={"id": "judge-1", "test_examples": 40})]
    run = run.model_copy(update={"document": run.document.model_copy(update={"evaluators": evaluators})})
    assert f"{line}, on 360 of 400 held-out examples" in result_lines(concluded(folder, run), folder, "")


def test_no_metric_of_another_version_stands_in_for_the_result(tmp_path: Path) -> None:
    run = overfitted()
    newest = [MetricValue(name="rmse", value=25949.6, version=4, examples=9)]
    run = run.model_copy(update={"document": run.document.model_copy(update={"evaluator_metrics": newest})})
    folder = RunFolder(tmp_path)
    assert "  evaluators' rmse not measured for version 2" in result_lines(concluded(folder, run), folder, "")

    run = run.model_copy(update={"document": run.document.model_copy(update={"best": None})})
    assert "  evaluators' rmse 25950 (version 4), mean over sites" in result_lines(concluded(folder, run), folder, "")


def test_with_personal_tensors_the_last_version_is_the_result(tmp_path: Path) -> None:
    """No site has a complete model of the best version."""
    run = overfitted(has_personal_tensors=True)
    folder = RunFolder(tmp_path)
    outcome = concluded(folder, run)
    assert "  loss     0.555 (version 4), mean over sites" in result_lines(outcome, folder, "")
    assert compare(["run"], [run]).results["loss (mean over sites)"] == ["0.555"]
    assert outcome.as_json()["best"]["metrics"]["loss"] == 0.25
    assert find_model(tmp_path) == folder.model
