"""Predictions of images, of boosted trees, and of a learner's own predictor."""

import runpy
import shutil
import sys
from functools import partial
from pathlib import Path

import joblib
import numpy as np
import pandas as pd
import pytest
import torch
from PIL import Image
from safetensors.torch import save_file
from sklearn import metrics
from torch import nn

import metisfl
from metisfl.api.analyses import AnalysesDocument
from metisfl.spec import parse_federation
from metisfl.spec.reading.documents import yaml_text
from metisfl.wire.model_files import ModelOrigin
from metisfl_controller.state.store import Store
from tests.support import analyses_in_memory
from tests.unit.analyses.boosted_trees import TREES, examples, loaded, matrix
from tests.unit.prediction import stored_runs
from tests.unit.prediction.stored_runs import command, edit, federation, project, train

pytestmark = pytest.mark.extended


def test_images_are_predicted_and_scored_by_their_folders(monkeypatch, capsys, caplog):
    project("images")
    edit("project/learner.py", "CLASSES = []", 'CLASSES = ["cat", "dog"]')
    torch.manual_seed(0)
    model = runpy.run_path("project/learner.py")["build_model"](2)
    train(model, classes=["cat", "dog"])
    shutil.move("project/predict.py", ".")
    shutil.rmtree("project")

    pixels = np.random.default_rng(0).integers(256, size=(40, 32, 32, 3), dtype=np.uint8)
    y = np.arange(40) >= 15
    files = [Path("test", ["cat", "dog"][int(label)], f"{number:02}.png") for number, label in enumerate(y)]
    for file, image in zip(files, pixels, strict=True):
        file.parent.mkdir(parents=True, exist_ok=True)
        Image.fromarray(image).save(file)
    Path("test/notes.txt").write_text("no image")
    expected = model(torch.from_numpy(pixels).permute(0, 3, 1, 2) / 127.5 - 1).softmax(dim=1).detach().numpy()

    assert command("predict", "run", "test", "-o", "out.csv").exit_code == 0
    written = pd.read_csv("out.csv")
    assert list(written.example) == list(map(str, files))
    np.testing.assert_allclose(written.iloc[:, -2:], expected, atol=1e-5)
    assert "skipped 1 file (1 .txt)" in caplog.text
    scores = metisfl.evaluate("run", "test")
    assert scores.metrics["auc"] == pytest.approx(metrics.roc_auc_score(y, expected[:, 1]))
    assert (scores.baseline.value, scores.baseline.method) == (25 / 40, "always answering 'dog'")

    monkeypatch.setattr(sys, "argv", ["predict.py", "run", str(files[0]), "test/dog"])
    runpy.run_path("predict.py")
    printed = capsys.readouterr().out.splitlines()
    assert printed[0] == f"{files[0]}: {['cat', 'dog'][expected[0].argmax()]} with probability {expected[0].max():.2f}"
    assert len(printed) == 26

    assert "has the class 'test', which is not among cat, dog" in command("evaluate", "run", ".").stderr
    assert "test/cat has no example with a true answer" in command("evaluate", "run", "test/cat").stderr
    assert "test/notes.txt is damaged or cannot be read" in command("predict", "run", "test/notes.txt").stderr
    assert "photos does not exist" in command("predict", "run", "photos").stderr


@pytest.mark.parametrize("family", ["Binomial", "Gaussian"])
def test_boosted_trees_predict_as_xgboost_does(family):
    frame = examples(family, 600)
    result = analyses_in_memory.run(frame, **TREES, trees=5)
    table = analyses_in_memory.table_of(frame).model_dump(
        mode="json", by_alias=True, exclude_unset=True, exclude_none=True
    )
    analyses = [{"name": "risk", **TREES}, {"name": "positive", **TREES, "where": "a > 0"}]
    document = federation(table=table, analyses=analyses)
    del document["spec"]["learner"]["entrypoint"]
    Path("run").mkdir()
    Path("run/federation.yaml").write_text(yaml_text(document))
    Path("run/results.json").write_text(AnalysesDocument({"risk": result, "positive": result}).to_json())
    new = examples(family, 300, seed=1)
    new.to_parquet("new.parquet")
    expected = loaded(result).predict(matrix(new))

    assert (
        "choose the boosted trees with --analysis; run has risk, positive"
        in command("predict", "run", "new.parquet").stderr
    )
    columns = metisfl.predict("run", "new.parquet", analysis="risk").columns
    np.testing.assert_allclose(
        columns["probability of 1" if family == "Binomial" else "prediction"], expected, rtol=1e-5
    )

    scores = metisfl.evaluate("run", "new.parquet", analysis="positive")
    name, score = ("auc", metrics.roc_auc_score) if family == "Binomial" else ("r2", metrics.r2_score)
    assert scores.metrics[name] == pytest.approx(score(new.y[new.a > 0], expected[new.a > 0]), rel=1e-4)
    assert f"(held out in the run: {result.metrics[name]:.4g})" in str(scores)
    if family == "Gaussian":
        for factor in (1, 100):
            new.assign(y=new.y * factor).to_parquet("new.parquet")
            said = command("evaluate", "run", "new.parquet", "--analysis", "risk").stderr
            assert ("not comparable" in said) == (factor == 100)


OWN = """
import numpy as np
from metisfl_learner import Learner, NewExample, Predictor

def read(path):
    for number, (x, y) in enumerate(np.loadtxt(path)):
        yield NewExample(f"line {number + 1}", x, y)

class MyLearner(Learner):
    initial_weights = train = evaluate = None

    @classmethod
    def create_predictor(cls, trained):
        print("loading")
        slope = trained.weights["weight"].item() * float(trained.parameters["gain"])
        return Predictor(lambda x: slope * np.array(x), read)
"""


def own_run(code):
    Path("project").mkdir()
    Path("project/learner.py").write_text(code)
    model = nn.Linear(1, 1, bias=False)
    nn.init.constant_(model.weight, 2)
    train(model, {"gain": "3"})
    Path("points.txt").write_text("1 6\n2 14\n")


def test_any_learner_can_define_a_predictor():
    own_run(OWN)
    assert command("predict", "run", "points.txt").stdout == "line 1: 6\nline 2: 12\n"
    assert command("evaluate", "run", "points.txt", "--json").stdout.startswith(
        '{"examples": 2, "metrics": {"rmse": 1.41'
    )


@pytest.mark.parametrize(
    ("old", "new", "message"),
    [
        ("def create_predictor", "def other", "MyLearner does not define the class method create_predictor"),
        ('["gain"]', '["loss"]', "create_predictor() raised KeyError: 'loss' (learner.py, line 15"),
        ("import numpy as np", "import numpy as np, absent", "needs the module 'absent'"),
        ("return Predictor(", "return (", "returned tuple, and must return a Predictor"),
        (", read)", ")", "its Predictor needs the function read"),
        ("slope * np.array(x)", "np.ones((2, 3))", "returned the shape (2, 3) for 2 examples"),
        ("slope * np.array(x)", "[1, np.nan]", "the prediction for line 2 is not a finite number"),
        ("slope * np.array(x), read", "[[2, -1], [1, 3]], read, 'ab'", "apply softmax to logits"),
    ],
)
def test_a_faulty_predictor_is_explained(old, new, message):
    own_run(OWN.replace(old, new))
    result = command("predict", "run", "points.txt", "-o", "out.csv")
    assert message in result.stderr
    assert (result.exit_code, Path("out.csv").exists()) == (1, False)


ESTIMATOR = """from sklearn.linear_model import LinearRegression
        model = LinearRegression().fit([[0], [1]], [0, slope])
        return Predictor(model.predict, read)"""


@pytest.mark.parametrize("has_estimator", [True, False])
def test_a_predictor_of_another_framework_is_exported(has_estimator):
    own_run(OWN.replace("return Predictor(lambda x: slope * np.array(x), read)", ESTIMATOR) if has_estimator else OWN)
    said = command("model", "export", "run").stderr
    if has_estimator:
        assert joblib.load("exported/model.joblib").predict([[2]]) == pytest.approx(12)
    else:
        assert "only the weights are written" in said
        assert metisfl.read_model("exported/model.safetensors")["weight"] == 2


@pytest.mark.parametrize("origin", list(ModelOrigin))
def test_an_untrained_result_is_named(origin):
    own_run(OWN)
    metadata = {"metisfl.version": "0", "metisfl.origin": origin.value}
    save_file({"weight": torch.ones(1)}, "run/best.safetensors", metadata)
    remark = "is untrained" if origin is ModelOrigin.UNTRAINED else "is the run's initial model"
    assert remark in command("predict", "run", "points.txt").stderr


def test_a_copy_of_a_global_model_beside_named_ones_gives_a_warning_unless_it_is_asked_for():
    own_run(OWN)
    save_file({"weight": torch.ones(1)}, "run/best.safetensors", {"metisfl.origin": ""})
    assert "so it may be untrained" in command("predict", "run", "points.txt").stderr
    assert "so it may be untrained" not in command("predict", "run", "points.txt", "--model", "global").stderr


def test_a_copy_of_a_named_model_says_its_name():
    own_run(OWN)
    save_file({"weight": torch.ones(1)}, "run/best.safetensors", {"metisfl.named_model": "odd"})
    assert "using run/best.safetensors (the named model 'odd')" in command("predict", "run", "points.txt").stderr


def test_an_export_without_a_predictor_names_the_command_that_needs_none():
    own_run(OWN.replace("def create_predictor", "def something_else"))
    refused = command("model", "export", "run")
    assert refused.exit_code == 1
    assert "some of its data: metisfl model export federation.yaml run\n" in refused.stderr
    assert not list(Path("exported").glob("*"))


def test_the_predictions_of_a_mock_run_come_with_a_warning(monkeypatch):
    monkeypatch.setattr("metisfl.spec.Federation.is_mock", True)
    monkeypatch.setattr(stored_runs, "Store", partial(Store, federation=parse_federation(federation())))
    own_run(OWN)
    assert "of a mock run on invented rows" in command("predict", "run", "points.txt").stderr
