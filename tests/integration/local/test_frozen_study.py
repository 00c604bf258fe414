"""A run uses the code that it had at its start, and keeps that code."""

import json
import shutil

import pytest
import yaml
from safetensors.numpy import load_file

from tests.support import commands

# The learner itself edits the project in round 1, and imports its step only afterwards.
LEARNER = """
import importlib
from pathlib import Path
import numpy as np
from metisfl_learner import Evaluation, Learner, Predictor, TrainingResult

class Mine(Learner):
    def __init__(self, context):
        super().__init__(context)
        self.scale = float(Path(__file__).with_name("scale.txt").read_text())
        self.train_examples = self.test_examples = 10

    def initial_weights(self):
        return {"w": np.zeros(1, np.float32)}

    def train(self, weights, task):
        Path("steps/small.py").write_text("STEP = 100")
        step = importlib.import_module("steps." + "small").STEP
        return TrainingResult({"w": weights["w"] + np.float32(step * self.scale)}, examples=10)

    def evaluate(self, weights):
        return Evaluation(10, {"loss": 1.0})

    @classmethod
    def create_predictor(cls, trained):
        factor = importlib.import_module("steps." + "small").STEP * float(Path("scale.txt").read_text())
        return Predictor(lambda x: [x[0] * factor], lambda path: [("x", float(path.read_text()))])
"""

SCRIPT = """
from pathlib import Path
import torch
from metisfl_learner import script

model = torch.nn.Linear(1, 1, bias=False)
torch.nn.init.zeros_(model.weight)
for epoch in script.rounds(model, examples=10):
    Path("steps/small.py").write_text("STEP = 100")
    from steps.small import STEP
    model.weight.data += STEP
Path("saved.txt").touch()
"""

COMPUTED_IMPORT = 'STEP = __import__("steps." + "small").small.STEP'


def create(folder, **learner):
    files = {"learner.py": LEARNER, "train.py": SCRIPT, "steps/small.py": "STEP = 1", "start.sh": "python train.py"}
    for name, text in {**files, "scale.txt": "2", "patient.json": '{"name": "Ada Lovelace"}'}.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    spec = {"learner": learner, "learnerGroups": [{"name": "a"}], "termination": {"maxRounds": 2}}
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "test"}}
    (folder / "federation.yaml").write_text(yaml.safe_dump(head | {"spec": spec}))
    return folder


def metisfl(folder, *arguments):
    done = commands.run(list(arguments), folder)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def weight(run):
    (values,) = load_file(run / "model.safetensors").values()
    return values.item()


@pytest.mark.parametrize("command", ["run", "simulate"])
def test_an_edit_during_a_run_changes_neither_its_model_nor_its_predictions(tmp_path, command):
    project = create(tmp_path / "project", entrypoint="learner:Mine", files=["scale.txt", "steps"])
    assert "FileNotListed" not in metisfl(project, command, "federation.yaml", "--output", "../out")
    assert (project / "steps/small.py").read_text() == "STEP = 100"
    assert weight(tmp_path / "out") == 2 * 1 * 2

    shutil.rmtree(project)
    (tmp_path / "x.txt").write_text("3")
    metisfl(tmp_path, "predict", "out", "x.txt", "-o", "predicted.csv")
    assert float((tmp_path / "predicted.csv").read_text().split(",")[-1]) == 3 * 1 * 2


@pytest.mark.parametrize("command", ["run", "simulate"])
def test_a_run_uses_no_update_after_a_listed_file_was_edited_and_continues_with_the_edit(tmp_path, command):
    create(tmp_path, entrypoint="learner:Mine", files=["scale.txt", "steps"])
    # Only a shell reads the file after the edit, which is made in round 2.
    shell = '"echo 5 > scale.txt; " * (task.round == 2) + "cat scale.txt"'
    edit = f"import subprocess; self.scale = float(subprocess.check_output({shell}, shell=True))"
    (tmp_path / "learner.py").write_text(LEARNER.replace('Path("steps/small.py").write_text("STEP = 100")', edit))
    done = commands.run([command, "federation.yaml", "--output", "out"], tmp_path)
    assert done.returncode
    assert "scale.txt has changed since the run started" in " ".join((done.stdout + done.stderr).split())
    (tmp_path / "learner.py").write_text(LEARNER.replace("STEP = 100", "STEP = 1"))
    (tmp_path / "scale.txt").write_text("7")
    metisfl(tmp_path, command, "federation.yaml", "--output", "out", "--resume")
    # A simulation tries two rounds before the first.
    assert weight(tmp_path / "out") == (2 + 7 if command == "run" else 7 + 7)


def test_a_resumed_run_freezes_the_project_again(tmp_path):
    create(tmp_path, entrypoint="learner:Mine", files=["scale.txt", "steps"])
    metisfl(tmp_path, "run", "federation.yaml", "--output", "out")
    metisfl(tmp_path, "resume", "./out", "--set", "termination.maxRounds=3")
    assert weight(tmp_path / "out") == (1 + 1 + 100) * 2


def test_all_runs_of_a_sweep_have_the_code_of_its_start(tmp_path):
    create(tmp_path, entrypoint="learner:Mine", files=["scale.txt", "steps"])
    metisfl(tmp_path, "sweep", "federation.yaml", "--output", "out", "--seeds", "2", "--jobs", "1")
    assert [weight(tmp_path / f"out/federated/seed-{seed}") for seed in (1, 2)] == [4, 4]


def test_a_sweep_stops_if_a_listed_file_changes(tmp_path):
    create(tmp_path, entrypoint="learner:Mine", files=["scale.txt", "steps"])
    (tmp_path / "learner.py").write_text(LEARNER.replace('"steps/small.py"', '"scale.txt"'))
    done = commands.run(["sweep", "federation.yaml", "--output", "out", "--seeds", "2", "--jobs", "1"], tmp_path)
    assert done.returncode
    assert "scale.txt has changed while the sweep was running" in done.stderr


@pytest.mark.parametrize("command", ["python train.py", "python -m train", "sh start.sh"])
def test_an_edit_does_not_reach_a_script_whose_own_files_reach_the_project(tmp_path, command):
    create(tmp_path, command=command.split(), files=["train.py"] if "start.sh" in command else None)
    printed = metisfl(tmp_path, "run", "federation.yaml", "--output", "out")
    shell_script = ", start.sh" if "start.sh" in command else ""
    assert f"keeps no copy of patient.json, scale.txt{shell_script}; list those" in printed
    assert weight(tmp_path / "out") == 2
    assert (tmp_path / "saved.txt").exists()


def test_a_file_that_the_model_needs_and_the_project_does_not_list_is_named_before_the_training(tmp_path):
    create(tmp_path, entrypoint="learner:Mine", files=["steps"])
    assert "the code reads scale.txt, of which the run keeps no copy" in metisfl(tmp_path, "check", "federation.yaml")
    (tmp_path / "learner.py").write_text(LEARNER.replace("step = importlib", "step = 1 / 0, importlib"))
    commands.run(["run", "federation.yaml", "--output", "out"], tmp_path)
    warnings = json.loads((tmp_path / "out/summary.json").read_text())["warnings"]
    (message,) = (each["message"] for each in warnings if each["reason"] == "FileNotListed")
    assert "the code reads scale.txt, of which" in message


@pytest.mark.parametrize("learner", [{"entrypoint": "learner:Mine"}, {"command": ["python", "train.py"]}])
def test_a_trial_names_a_module_that_is_imported_by_a_computed_name(tmp_path, learner):
    create(tmp_path, **learner, files=["scale.txt"])
    (tmp_path / "train.py").write_text(SCRIPT.replace("from steps.small import STEP", COMPUTED_IMPORT))
    assert "the code uses steps/small.py, which the run does not keep" in metisfl(tmp_path, "check", "federation.yaml")
