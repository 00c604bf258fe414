"""`metisfl predict` and `metisfl evaluate` for generated table projects, against plain PyTorch and scikit-learn."""

import json
import re
import runpy
import shutil
import sys
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
import torch
from sklearn import metrics

import metisfl
from metisfl.api import MetricValue
from metisfl.api.statistics import ColumnStatistics, StatisticsDocument
from metisfl.tables.preparation import Preparation
from metisfl_driver.prediction.far_inputs import FarInputs, Moments, moments_of
from metisfl_driver.prediction.stored import Provenance
from metisfl_reader import pieces
from tests.support.local_samples import record
from tests.unit.prediction.stored_runs import NUMBERS, command, edit, inputs, network, project, table, train


@pytest.fixture
def regression():
    """A run whose project is gone, and the function that it has learned."""
    project()
    model = network(1)
    train(model, {"table.missing.weight": "-999"}, table=table())
    shutil.rmtree("project")
    return lambda frame: 100 + 20 * model(inputs(frame)).detach().numpy()[:, 0]


def classifier(classes, **spec):
    project()
    model = network(len(classes))
    train(model, table=table(classes), **spec)
    return lambda frame: model(inputs(frame)).softmax(dim=1).detach().numpy()


@pytest.mark.parametrize("name", ["predict", "evaluate"])
def test_a_command_says_how_far_it_is(regression, patients, monkeypatch, name):
    shown = []
    monkeypatch.setattr("metisfl_cli.commands.predict.status_line", lambda: nullcontext(shown.append))
    patients.assign(**{table()["target"]: 1.0}).to_csv("new.csv", index=False)
    command(name, "run", "new.csv")
    assert shown == ["loading the model and its code", "predicted 200 rows"]


def test_a_run_alone_predicts_with_its_code_for_missing_values(regression, patients):
    patients.fillna({"weight": -999}).to_csv("new.csv", index=False)
    result = command("predict", "run", "new.csv", "-o", "out.csv")
    assert result.stdout == "wrote 200 rows to out.csv\n"
    assert result.stderr == "using run/model.safetensors\nreading options: table.missing.weight=-999\n"
    written = pd.read_csv("out.csv", dtype={"id": str})
    assert list(written) == ["row", "id", "prediction"]
    assert (list(written.row), list(written.id)) == (list(range(2, 202)), list(patients.id))
    np.testing.assert_allclose(written.prediction, regression(patients), rtol=1e-5)

    literal = metisfl.predict("run", "new.csv", parameters={"table.missing.weight": ""}).columns["prediction"]
    np.testing.assert_allclose(literal, regression(patients.fillna({"weight": -999})), rtol=1e-4)
    np.testing.assert_allclose(metisfl.predict("run", patients).columns["prediction"], regression(patients), rtol=1e-5)


@pytest.mark.parametrize("examples", [270, 360])
def test_evaluate_says_if_the_metrics_of_the_run_lack_a_site(regression, patients, examples):
    run = record(1)
    rmse = MetricValue(name="rmse", value=20, version=1, examples=examples)
    stored = run.models[0].model_copy(update={"version": 1, "metrics": [rmse]})
    Path("run/summary.json").write_text(run.model_copy(update={"models": [stored]}).model_dump_json(by_alias=True))
    patients.assign(outcome=100).to_csv("new.csv", index=False)
    result = command("evaluate", "run", "new.csv")
    assert "(held out in the run: 20)" in result.stdout
    assert result.stderr.count("held-out") == result.stderr.count("only on 270 of 360 held-out") == (examples < 360)
    assert "held-out" not in command("predict", "run", "new.csv").stderr


def test_reading_options_in_the_code_apply_too(patients, capsys):
    project()
    edit("project/learner.py", "divide=True)", 'divide=True, columns={"weight": {"missing": [-1]}})')
    train(network(2), table=table(["no", "yes"]))
    patients.fillna({"weight": -1}).to_csv("coded.csv", index=False)
    coded, blank = (metisfl.predict("run", file).columns["probability of yes"] for file in ("coded.csv", "new.csv"))
    np.testing.assert_array_equal(coded, blank)
    assert "warning" not in capsys.readouterr().err

    edit("project/learner.py", 'context.parameters["data"],', 'open(context.parameters["data"]),')
    train(network(2), table=table(["no", "yes"]))
    assert "warning: MyLearner does not simply pass a file" in command("predict", "run", "new.csv").stderr


def test_the_options_in_the_code_apply_although_only_the_sites_know_their_files(patients):
    project()
    edit("project/learner.py", 'context.parameters["data"],', 'context.parameters["file"], missing=["unknown"],')
    train(network(2), table=table(["no", "yes"]))
    patients.to_csv("new.csv", index=False, na_rep="unknown")
    result = command("predict", "run", "new.csv")
    assert result.exit_code == 0, result.output
    assert "warning" not in result.stderr

    with pytest.raises(metisfl.PredictionError, match="or a pandas DataFrame"):
        metisfl.predict("run", patients.to_numpy())
    Path("run/model.safetensors").unlink()
    assert "so far of a run that is not complete" in command("predict", "run", "new.csv").stderr


def test_an_option_of_one_site_is_named_and_not_applied(patients):
    groups = [{"name": "a", "parameters": {"table.separator": ";"}}, {"name": "b"}]
    classifier(["no", "yes"], learnerGroups=groups)
    result = command("predict", "run", "new.csv")
    assert result.exit_code == 0, result.output
    assert "the sites differ in table.separator" in result.stderr


@pytest.mark.parametrize(("no", "yes"), [("no", "yes"), (0, 1), ("FALSE", "TRUE")])
def test_each_sites_spelling_of_yes_and_no_gives_the_same_predictions(patients, no, yes):
    declared = table()
    declared["columns"][2] = {"name": "ward", "type": "Category", "values": ["no", "yes"]}
    mappings = [{}, {"table.values.ward": "0->no|1->yes"}, {"table.values.ward": "false->no|true->yes"}]
    groups = [{"name": name, "parameters": own} for name, own in zip("abc", mappings, strict=True)]
    project()
    train(model := network(1), table=declared, learnerGroups=groups)
    patients.assign(ward=patients.ward.map({"a": no, "b": yes})).to_csv("new.csv", index=False)
    result = command("predict", "run", "new.csv", "-o", "out.csv")
    assert ("warning" in result.stderr, "note" in result.stderr) == (False, False)
    expected = 100 + 20 * model(inputs(patients)).detach().numpy()[:, 0]
    np.testing.assert_allclose(pd.read_csv("out.csv").prediction, expected, rtol=1e-5)


def test_the_conversion_of_one_site_is_not_named(patients):
    groups = [{"name": "a", "parameters": {"table.factor.age": "1/12", "table.offset.age": "1"}}, {"name": "b"}]
    classifier(["no", "yes"], learnerGroups=groups)
    assert command("predict", "run", "new.csv", "-o", "out.csv").stderr == "using run/model.safetensors\n"


def test_optional_columns_that_the_file_lacks_get_one_warning(patients):
    declared = table()
    additions = {"weight": {"optional": True}, "ward": {"optional": True, "other": "b"}}
    declared["columns"] = [each | additions.get(each["name"], {}) for each in declared["columns"]]
    project()
    train(network(1), table=declared)
    patients.drop(columns=["weight", "ward"]).to_csv("new.csv", index=False)
    _, warning = command("predict", "run", "new.csv", "-o", "out.csv").stderr.splitlines()
    assert warning == "warning: new.csv: it lacks these optional columns: 'weight', 'ward'"


def test_a_category_with_only_unknown_values_is_named_although_they_are_pooled(patients):
    declared = table(["no", "yes"])
    declared["columns"] = [each | {"other": "b"} if each["name"] == "ward" else each for each in declared["columns"]]
    project()
    train(network(2), table=declared)
    for wards, is_named in ((["a"] + ["c"] * 199, False), (["ward a", None] * 100, True)):
        patients.assign(ward=wards).to_csv("new.csv", index=False)
        result = command("predict", "run", "new.csv")
        assert result.exit_code == 0, result.output
        assert ("column 'ward' has only unknown categories" in result.stderr) == is_named


def test_a_regression_is_scored_as_by_scikit_learn(regression, patients):
    y = regression(patients) + np.random.default_rng(1).normal(0, 3, 200)
    patients.assign(outcome=[None, *y[1:]]).to_csv("test.csv", index=False)
    result = command("evaluate", "run", "test.csv", "--json")
    scores = json.loads(result.stdout)
    scorers = {"rmse": metrics.root_mean_squared_error, "mae": metrics.mean_absolute_error, "r2": metrics.r2_score}
    expected = {name: score(y[1:], regression(patients)[1:]) for name, score in scorers.items()}
    assert (scores["examples"], scores["metrics"]) == (199, pytest.approx(expected, rel=1e-5))
    assert scores["baseline"]["value"] == pytest.approx(y[1:].std())
    assert "left out 1 row without a value in column 'outcome'" in result.stderr


@pytest.mark.parametrize("classes", [["no", "yes"], ["I", "II", "III"]])
def test_a_classifier_is_scored_as_by_scikit_learn_on_the_rows_of_the_study(patients, classes, monkeypatch):
    monkeypatch.setattr(pieces, "PIECE_BYTES", 1000)
    predict = classifier(classes, where="age >= 30")
    patients["y"] = np.random.default_rng(1).integers(len(classes), size=200)
    patients.assign(outcome=np.array(classes)[patients.y]).to_csv("test.csv", index=False)
    cohort = patients[patients.age >= 30]
    y, probabilities = cohort.y, predict(cohort)
    is_binary = len(classes) == 2
    averaged = metrics.precision_recall_fscore_support(
        y, probabilities.argmax(axis=1), average="binary" if is_binary else "macro", zero_division=0
    )
    expected = {
        "accuracy": metrics.accuracy_score(y, probabilities.argmax(axis=1)),
        **dict(zip(("precision", "recall", "f1"), averaged, strict=False)),
        "log_loss": metrics.log_loss(y, probabilities),
        "auc": metrics.roc_auc_score(y, probabilities[:, 1] if is_binary else probabilities, multi_class="ovr"),
    }
    scores = metisfl.evaluate("run", "test.csv")
    assert (scores.examples, scores.metrics) == (len(cohort), pytest.approx(expected, rel=1e-4))
    assert scores.baseline.value == y.value_counts(normalize=True).max()

    result = command("evaluate", "run", "test.csv")
    decimals = len(re.search(r"accuracy +\d\.(\d+) \(", result.stdout)[1])
    baseline = f"baseline accuracy {scores.baseline.value:.{decimals}f} by always answering '{classes[y.mode()[0]]}'"
    assert baseline in " ".join(result.stdout.split())
    assert ("the positive class is 'yes'" in result.stdout) == is_binary
    assert f"left out {200 - len(cohort)} rows outside of the study's where" in result.stderr
    assert metisfl.predict("run", "test.csv").examples == 200


def test_unknown_values_are_counted_once_over_all_pieces(regression, patients, monkeypatch):
    monkeypatch.setattr(pieces, "PIECE_BYTES", 500)
    patients.loc[[0, 199], "age"] = 150
    patients.loc[100, "ward"] = "c"
    patients.to_csv("new.csv", index=False)
    result = command("predict", "run", "new.csv", "-o", "out.csv")
    assert result.stderr.count("warning") == 2
    assert "new.csv: column 'age' is beyond its min or max in 2 rows" in result.stderr
    assert "new.csv: column 'ward' has an unknown category in 1 row, such as 'c'" in result.stderr
    expected = regression(patients.assign(age=patients.age.clip(0, 120)))
    np.testing.assert_allclose(pd.read_csv("out.csv").prediction, expected, rtol=1e-5)


def test_a_column_without_any_value_is_named_unless_there_are_few_rows(regression, patients, monkeypatch):
    monkeypatch.setattr(pieces, "PIECE_BYTES", 500)
    patients["weight"] = np.nan
    patients.loc[1:, "age"] = np.nan
    patients.loc[0, "age"] = 40
    patients.to_csv("new.csv", index=False)
    assert "new.csv has no value in 'weight';" in command("predict", "run", "new.csv", "-o", "out.csv").stderr
    patients[:2].to_csv("new.csv", index=False)
    assert "warning" not in command("predict", "run", "new.csv", "-o", "out.csv").stderr


def test_text_stays_text_in_a_spreadsheet(patients, monkeypatch):
    monkeypatch.setattr(pieces, "PIECE_BYTES", 500)
    classifier(["=1+1", "@home"])
    notes = ["=SUM(A1)", "+49 30", "-2", "a;b", 'say "hi"\nthen go', *[""] * 194, "Größe"]
    patients.assign(**{"=heading": notes, "prediction": "old"}).to_csv("new.csv", index=False)
    assert command("predict", "run", "new.csv", "-o", "out.csv").exit_code == 0
    assert Path("out.csv").read_text().startswith('\ufeff"row","id","\'=heading","prediction (table)","prediction",')
    written = pd.read_csv("out.csv", keep_default_na=False)
    assert list(written["'=heading"]) == ["'=SUM(A1)", "'+49 30", *notes[2:]]
    assert set(written.prediction) <= {"'=1+1", "'@home"}


@pytest.mark.extended
@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("predict nowhere new.csv -o out.csv", "nowhere does not exist"),
        ("predict . new.csv -o out.csv", "is neither a model file nor the output folder"),
        ("predict new.csv run -o out.csv", "new.csv is not a complete safetensors file"),
        ("predict run nothing.csv -o out.csv", "nothing.csv: it cannot be opened"),
        ("predict run empty.csv -o out.csv", "empty.csv: it is empty"),
        ("predict run headings.csv -o out.csv", "there are no rows below its headings"),
        ("predict run late.csv -o out.csv", "late.csv: row 202, column 'weight': 'heavy' is not a number"),
        ("predict run narrow.csv -o out.csv", "'weight'"),
        ("predict run new.csv -o new.csv", "is the table itself"),
        ("predict run new.csv -o late.csv", "late.csv exists, and holds no predictions"),
        ("predict run new.csv -o run/model.safetensors", "holds no predictions"),
        ("predict run new.csv -o run", "run is not a file"),
        ("predict run new.csv -o out.xlsx", "written as CSV"),
        ("predict run new.csv -o missing/out.csv", "the folder missing does not exist"),
        ("predict run new.csv -o out.csv -p table.colour=red", "there is no parameter table.colour"),
        ("predict run new.csv -o out.csv --analysis risk", "omit --analysis"),
        ("predict run new.csv -o out.csv --current-code", "name its folder with --project"),
        ("predict run new.csv -o out.csv --threshold 0.2", "two classes, and this one predicts numbers"),
        ("predict run new.csv -o out.csv --threshold 20", "a probability from 0 to 1"),
        ("evaluate run new.csv", "'outcome'"),
        ("evaluate run unlabelled.csv", "has no row with a true answer"),
    ],
)
def test_bad_input_is_explained_and_changes_no_file(regression, patients, monkeypatch, words, message):
    monkeypatch.setattr(pieces, "PIECE_BYTES", 1000)
    Path("empty.csv").touch()
    Path("headings.csv").write_text("age,weight,ward\n")
    Path("narrow.csv").write_text("age,ward\n50,a\n")
    Path("unlabelled.csv").write_text("age,weight,ward,outcome\n50,70,a,\n")
    Path("late.csv").write_text(Path("new.csv").read_text() + "0200,50,heavy,a\n")
    Path("out.csv").write_text('"row","prediction"\n2,1.5\n')

    def files():
        return {file: file.read_bytes() for file in Path().rglob("*") if file.is_file()}

    before = files()
    result = command(*words.split())
    assert (result.exit_code, type(result.exception)) == (1, SystemExit), result.output
    assert message in result.stderr
    assert files() == before


def test_an_unknown_class_is_not_taken_for_a_missing_one(patients):
    classifier(["no", "yes"])
    patients.assign(outcome=["maybe", *["no"] * 199]).to_csv("test.csv", index=False)
    assert "row 2, column 'outcome': 'maybe' is none of the values" in command("evaluate", "run", "test.csv").stderr


def test_the_generated_script_prints_and_writes_as_before(patients, monkeypatch, capsys):
    probabilities = classifier(["no", "yes"])(patients)
    edit("project/learner.py", "nn.ReLU()", "nn.Tanh()")
    for options in ([], ["--output", "out.csv"]):
        monkeypatch.setattr(sys, "argv", ["predict.py", "run", "new.csv", *options])
        runpy.run_path("project/predict.py")
    printed = capsys.readouterr().out.splitlines()
    label = ["no", "yes"][probabilities[0].argmax()]
    assert printed[0] == f"row 2: {label} with probability {probabilities[0].max():.2f}"
    assert printed[200:] == ["wrote 200 rows to out.csv"]
    np.testing.assert_allclose(pd.read_csv("out.csv").iloc[:, -2:], probabilities, atol=1e-6)


def test_dates_are_read_in_the_day_order_of_the_training_whatever_a_batch_suggests(patients):
    project()
    torch.manual_seed(0)
    model = torch.nn.Sequential(torch.nn.Linear(11, 64), torch.nn.ReLU(), torch.nn.Linear(64, 1))
    declared = table()
    declared["columns"].append({"name": "seen", "type": "Date", "parts": ["Weekday"]})
    train(model, {"table.dates.seen": "DD/MM/YYYY"}, table=declared)

    dates = pd.to_datetime([f"2024-{1 + row % 11}-{1 + row % 12}" for row in range(200)])
    weekdays = torch.eye(7)[list(dates.day_of_week)]
    expected = 100 + 20 * model(torch.cat([inputs(patients), weekdays], dim=1)).detach().numpy()[:, 0]
    batch = patients.assign(seen=dates.strftime("%d/%m/%Y"), outcome=expected + 1)
    predicted = metisfl.predict("run", batch).columns
    np.testing.assert_allclose(predicted["prediction"], expected, rtol=1e-5)
    assert list(predicted["seen"]) == list(batch["seen"])
    batch.to_csv("test.csv", index=False)
    scores = json.loads(command("evaluate", "run", "test.csv", "--json").stdout)
    assert scores["metrics"]["rmse"] == pytest.approx(1, rel=1e-3)
    with pytest.raises(metisfl.PredictionError, match=r"'12/25/2024' is not a date .* DD/MM/YYYY"):
        metisfl.predict("run", patients.assign(seen="12/25/2024"))

    batch.assign(seen=dates.strftime("%m/%d/%Y")).to_csv("test.csv", index=False)
    scores = json.loads(command("evaluate", "run", "test.csv", "--json", "-p", "table.dates=MM/DD/YYYY").stdout)
    assert scores["metrics"]["rmse"] == pytest.approx(1, rel=1e-3)


def test_codes_and_other_units_are_named_with_their_rows(regression, patients, monkeypatch):
    monkeypatch.setattr(pieces, "PIECE_BYTES", 2000)
    coded = patients.copy()
    coded.loc[[3, 190], "weight"] = 999
    coded.to_csv("coded.csv", index=False)
    said = command("predict", "run", "coded.csv").stderr
    assert "column 'weight' is far outside the training data in 2 rows, such as 999 in row 5 " in said
    assert said.count("warning") == 1
    patients.assign(age=patients.age / 100, ward="c").to_csv("small.csv", index=False)
    said = command("predict", "run", "small.csv").stderr
    assert "column 'age' is far smaller than in the training data" in said
    assert "has no value" not in said
    pounds = patients.weight * 2.2
    patients.assign(weight=pounds).to_csv("pounds.csv", index=False)
    assert f"training data in {(pounds > 75 + 5 * 12).sum()} rows" in command("predict", "run", "pounds.csv").stderr


def test_a_runs_own_statistics_come_before_an_inherited_scaling():
    age = ColumnStatistics(name="age", learners=1, mean=70, deviation=20)
    statistics = StatisticsDocument(learners=1, rows=100, min_count=5, columns=[age])
    assert moments_of(Preparation(table=table(), numbers=NUMBERS), statistics) == {"age": (70, 20), "weight": (75, 12)}


@pytest.mark.parametrize(
    ("fields", "noise", "is_named"),
    [
        ({"missing": 0}, None, True),
        ({}, None, True),
        ({"missing": 20}, None, False),
        ({"learners": 1}, None, False),
        ({"missing": 0}, 40, False),
    ],
)
def test_a_missing_value_is_named_if_the_statistics_show_none(
    regression, patients, monkeypatch, fields, noise, is_named
):
    age = ColumnStatistics(name="age", **{"learners": 2} | fields)
    statistics = StatisticsDocument(learners=2, rows=100, min_count=11, columns=[age], count_error=noise)
    of_run = Provenance.of_run
    monkeypatch.setattr(Provenance, "of_run", lambda folder: replace(of_run(folder), statistics=statistics))
    patients.assign(age=patients.age.mask(patients.index == 3)).to_csv("new.csv", index=False)
    result = command("predict", "run", "new.csv", "-o", "out.csv")
    assert ("missing in 'age' (1 row, first in row 5)" in result.stderr) == is_named
    assert "'weight'" not in result.stderr


def test_new_rows_of_skewed_columns_are_not_far():
    random = np.random.default_rng(0)
    size = (2, 20_000)
    columns = {
        "income": random.lognormal(10, 1, size),
        "debt": -random.lognormal(5, 1.5, size),
        "rain": random.exponential(2, size) * (random.random(size) < 0.02),
        "rare": (random.random(size) < 0.0005).astype(float),
        "saturation": 100 - random.exponential(2, size),
        "profit": random.standard_t(4, size),
    }
    far = FarInputs({name: Moments(trained.mean(), trained.std()) for name, (trained, _) in columns.items()})
    far.add({name: new for name, (_, new) in columns.items()}, np.arange(20_000))
    assert list(far.findings()) == []


def test_a_row_that_is_far_in_many_columns_gets_few_warnings():
    genes = [f"gene{number}" for number in range(2000)]
    far = FarInputs(dict.fromkeys(genes, Moments(8, 1)))
    far.add(dict.fromkeys(genes, np.array([8.0, 256.0])), np.array([2, 3]))
    *described, rest = far.findings()
    assert [sentence.split("'")[1] for sentence in described] == genes[:3]
    assert "in 'gene3', 'gene4'" in rest
    assert rest.endswith("'gene12' and 1987 more")


@pytest.mark.parametrize("labels", [[0, 1], [False, True], ["0", "1"], ["01", "02"], [0.5, 1.0]], ids=str)
def test_predicted_classes_can_be_compared_with_the_frames(patients, labels):
    probabilities = classifier(list(map(str, labels)))(patients)
    frame = patients.assign(outcome=np.array(labels)[probabilities.argmax(axis=1)])
    columns = metisfl.predict("run", frame).columns
    assert list(columns["prediction"]) == list(frame.outcome) == list(columns["outcome"])


def test_a_threshold_decides_when_the_second_class_is_predicted(patients):
    risks = classifier(["no", "yes"])(patients)[:, 1]
    threshold = round(float(np.quantile(risks, 0.7)), 4)
    y = np.arange(200) % 10 == 0
    patients.assign(outcome=np.where(y, "yes", "no")).to_csv("test.csv", index=False)
    command("predict", "run", "new.csv", "-o", "out.csv", "--threshold", threshold)
    assert list(pd.read_csv("out.csv").prediction == "yes") == list(risks >= threshold)
    scores = json.loads(command("evaluate", "run", "test.csv", "--json", "--threshold", threshold).stdout)["metrics"]
    assert list(scores)[:3] == ["auc", "recall", "precision"]
    assert scores["precision"] == pytest.approx(metrics.precision_score(y, risks >= threshold))


def test_evaluate_has_intervals_subgroups_and_the_importance_of_inputs(patients):
    risks = classifier(["no", "yes"])(patients)[:, 1]
    ill = np.random.default_rng(1).random(len(risks)) < risks
    clinic = np.where(np.arange(len(risks)) < 4, "tiny", np.where(np.arange(len(risks)) % 2, "east", "west"))
    patients.assign(outcome=np.where(ill, "yes", "no"), clinic=clinic).to_csv("new.csv", index=False)

    scores = metisfl.evaluate("run", "new.csv", by=["clinic", "ward"], importance=True)
    lower, upper = scores.intervals["auc"]
    assert lower < metrics.roc_auc_score(ill, risks) < upper
    columns = {"clinic": clinic, "ward": patients.ward.fillna("missing")}
    assert len(scores.validation.subgroups) == 5
    for row in scores.validation.subgroups:
        rows = np.isin(columns[row.column], row.label.split(" or "))
        assert row.examples == rows.sum() > 4
        assert row.metrics["recall"].value == pytest.approx(metrics.recall_score(ill[rows], risks[rows] > 0.5))
        assert row.metrics["log_loss"].value == pytest.approx(metrics.log_loss(ill[rows], risks[rows]), rel=1e-5)

    order = np.random.default_rng(0).permutation(len(risks))
    assert scores.importance.keys() == {"age", "weight", "ward"}
    for name, importance in scores.importance.items():
        shuffled = inputs(patients.assign(**{name: patients[name].to_numpy()[order]}))
        loss = metrics.log_loss(ill, network(2)(shuffled).softmax(dim=1).detach()[:, 1])
        assert importance.value == pytest.approx(loss - metrics.log_loss(ill, risks), abs=1e-5)
    assert "no column 'town' to form subgroups by" in command("evaluate", "run", "new.csv", "--by", "town").stderr
