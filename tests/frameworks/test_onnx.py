"""`metisfl model export --format onnx`, against plain PyTorch, in a process that has only ONNX Runtime and NumPy."""

import json
import runpy
import shutil
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
import torch
from torch import nn

from tests.unit.prediction.conftest import in_empty_folder, patients
from tests.unit.prediction.stored_runs import NUMBERS, TEMPLATES, command, edit, inputs, project, table, train

__all__ = ["in_empty_folder", "patients"]

onnxruntime = pytest.importorskip("onnxruntime")

LEARNER = """
import torch
from torch import nn
from metisfl_learner.adapters.torch import TorchLearner, torch_predictor

class MyLearner(TorchLearner):
    def __init__(self, context):
        context.table("gone.csv")

    @classmethod
    def create_predictor(cls, trained):
        return torch_predictor(nn.Sequential(nn.Linear(len(trained.features), 1), nn.Sigmoid()), trained, %s)
"""
SERVE = """
answers = session.run(None, dict(np.load("inputs.npz")))
np.savez("answers.npz", *(np.array(answer.tolist()) for answer in answers))
"""


def printed_program(result):
    return "\n".join(line[4:] for line in result.stdout.splitlines() if line.startswith("    "))


def served(**arrays):
    """Export the run, execute the printed program, and return the outputs for these inputs."""
    shutil.rmtree("project")
    result = command("model", "export", "run", "--format", "onnx")
    assert result.exit_code == 0, result.output
    assert "today's" not in result.output
    assert b"learner.py" not in Path("exported/model.onnx").read_bytes()
    for package in (np, onnxruntime):
        Path(package.__name__).symlink_to(package.__path__[0])
    np.savez("inputs.npz", **arrays)
    subprocess.run([sys.executable, "-S", "-E", "-c", printed_program(result) + SERVE], check=True)
    with np.load("answers.npz") as answers:
        return list(answers.values())


def test_the_printed_program_turns_telemetry_off_before_the_import(patients):
    train_on_table(table(["0", "1"]), 4)
    result = command("model", "export", "run", "--format", "onnx")
    Path("numpy.py").touch()
    Path("onnxruntime.py").write_text("import os; print(os.environ['ORT_DISABLE_TELEMETRY']); raise SystemExit")
    output = subprocess.check_output([sys.executable, "-S", "-E", "-c", printed_program(result)], env={}, text=True)
    assert output.strip() == "1"


def train_on_table(declared, features, options=""):
    Path("project").mkdir()
    Path("project/learner.py").write_text(LEARNER % options)
    torch.manual_seed(0)
    model = nn.Sequential(nn.Linear(features, 1), nn.Sigmoid()).requires_grad_(False)
    train(model, {"table.missing.weight": "-999", "table.values.ward": "north->a"}, table=declared)
    return model


def test_the_graph_of_a_table_takes_its_raw_columns(patients):
    declared = table(["0", "1"])
    declared["columns"].append({"name": "seen at", "type": "Date", "parts": ["Weekday"]})
    model = train_on_table(declared, 11)
    patients.loc[:1, "age"] = [150, np.nan]
    patients.loc[2, "ward"] = "c"
    weekdays = torch.eye(7)[[0, 6] * 100]
    expected = model(torch.cat([inputs(patients.assign(age=patients.age.clip(0, 120))), weekdays], dim=1))[:, 0]

    prediction, probabilities, unknown = served(
        age=patients.age,
        weight=patients.weight.fillna(-999),
        ward=patients.ward.fillna("").replace({"a": "north", "b": "B"}).tolist(),
        **{"seen at_weekday": ["Mon", "Sun"] * 100},
    )
    np.testing.assert_allclose(probabilities[:, 1], expected, atol=1e-6)
    assert prediction.tolist() == (expected > 0.5).int().tolist()
    assert np.flatnonzero(unknown).tolist() == [2]


def test_the_graph_has_the_indicators_of_missing_numbers(patients, monkeypatch):
    monkeypatch.setitem(NUMBERS, "weight", NUMBERS["weight"].model_copy(update={"indicator": True}))
    model = train_on_table(table(["0", "1"]) | {"missingIndicators": True}, 5)
    patients.loc[:9, "weight"] = np.nan
    expected = model(torch.tensor(np.insert(inputs(patients).numpy(), 2, patients.weight.isna(), axis=1)))[:, 0]
    weights = patients.weight.fillna(-999).mask(patients.index < 5)
    _, probabilities, _ = served(age=patients.age, weight=weights, ward=patients.ward.fillna("").tolist())
    np.testing.assert_allclose(probabilities[:, 1], expected, atol=1e-6)


def test_the_description_says_which_inputs_take_the_limit_of_a_result(patients):
    declared = table(["0", "1"])
    declared["columns"] = [c | {"detectionLimits": True} if c["name"] == "weight" else c for c in declared["columns"]]
    train_on_table(declared, 4)
    assert command("model", "export", "run", "--format", "onnx").exit_code == 0
    described = json.loads(Path("exported/model.json").read_text())["inputs"]
    assert [name for name, entry in described.items() if "detectionLimits" in entry] == ["weight"]


def test_the_graph_pools_rare_values_and_counts_them(patients):
    declared = table(["0", "1"])
    declared["columns"] = [each | {"other": "b"} if each["name"] == "ward" else each for each in declared["columns"]]
    model = train_on_table(declared, 4)
    expected = model(inputs(patients.assign(ward=["a", "a", "b", "b"] * 50)))[:, 0]
    _, probabilities, unknown = served(age=patients.age, weight=patients.weight, ward=[" a", "a ", " b ", "c"] * 50)
    np.testing.assert_allclose(probabilities[:, 1], expected, atol=1e-6)
    assert unknown.tolist() == [0, 0, 0, 1] * 50


@pytest.mark.parametrize("name", ["Network", "LinearClassifier"])
def test_the_model_of_the_table_template_is_exported(name, patients):
    shutil.copy(TEMPLATES / "table/learner.py", project())
    edit("project/learner.py", "LINEAR_CLASSIFIER = False", f"LINEAR_CLASSIFIER = {name == 'LinearClassifier'}")
    torch.manual_seed(0)
    model = runpy.run_path("project/learner.py")[name](["age", "weight", "ward=a", "ward=b"], 2)
    for parameter in model.requires_grad_(False).eval().parameters():
        parameter.normal_(0, 0.2)
    train(model, table=table(["no", "yes"]))
    _, probabilities, _ = served(age=patients.age, weight=patients.weight, ward=patients.ward.fillna("").tolist())
    np.testing.assert_allclose(probabilities, model(inputs(patients)).softmax(dim=1), atol=1e-5)


def test_the_graph_of_the_image_template_takes_pixels():
    project("images")
    edit("project/learner.py", "CLASSES = []", 'CLASSES = ["cat", "dog"]')
    torch.manual_seed(0)
    model = runpy.run_path("project/learner.py")["build_model"](2).requires_grad_(False).eval()
    train(model, classes=["cat", "dog"])
    images = torch.rand(7, 3, 32, 32) * 2 - 1
    prediction, probabilities = served(input=images.numpy())
    image = json.loads(Path("exported/model.json").read_text())["image"]
    assert image["mean"] == image["deviation"] == [0.5] * 3
    assert "a height of 32 with Pillow's BICUBIC" in image["steps"]
    assert "upright by its EXIF orientation, put its transparent parts on white" in image["steps"]
    np.testing.assert_allclose(probabilities, model(images).softmax(dim=1), atol=1e-5)
    assert prediction.tolist() == [["cat", "dog"][index] for index in model(images).argmax(dim=1)]


@pytest.mark.parametrize(
    ("step", "message"),
    [
        ("x + torch.rand_like(x)", "answers differ from those of predict"),
        pytest.param("x if x.sum() > 0 else -x", "PyTorch cannot convert the model", marks=pytest.mark.slow),
    ],
)
def test_nothing_is_written_if_the_export_would_answer_differently(step, message):
    train_on_table(table(), 4, f"preprocess=lambda x: {step}")
    result = command("model", "export", "run", "--format", "onnx")
    assert message in result.stderr
    assert (result.exit_code, Path("exported").exists()) == (1, False)
