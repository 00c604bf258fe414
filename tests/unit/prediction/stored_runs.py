"""Writes the folder of a run as its controller would, with given weights instead of training."""

import shutil
from contextlib import closing
from pathlib import Path

import numpy as np
import torch
from click.testing import CliRunner
from torch import nn

import metisfl_cli
from metisfl.project.study import Study
from metisfl.spec import parse_federation
from metisfl.spec.reading.documents import yaml_text
from metisfl.tables.preparation import NumberPreparation, Preparation
from metisfl.user_code.code_digest import code_of
from metisfl.wire.input_names import InputNames, NameList
from metisfl.wire.layout import Layout
from metisfl_cli.main import main
from metisfl_controller.state.store import Store
from metisfl_driver.local.folder.marker import RunIdentity
from tests.support.committed_versions import record
from tests.support.table_template import with_plain_network

TEMPLATES = Path(metisfl_cli.__file__).parent / "templates"
ENTRYPOINT = "learner:MyLearner"
COLUMNS = [
    {"name": "age", "min": "0", "max": "120"},
    {"name": "weight"},
    {"name": "ward", "type": "Category", "values": ["a", "b"]},
]
NUMBERS = {
    "age": NumberPreparation(offset=50, scale=10, fill=50),
    "weight": NumberPreparation(offset=75, scale=12, fill=75),
}


def command(*words):
    return CliRunner().invoke(main, list(map(str, words)))


def project(template="table", folder="project"):
    shutil.copytree(TEMPLATES / template, folder, ignore=shutil.ignore_patterns("__pycache__", "*.yaml"))
    if template == "table":
        code = Path(folder, "learner.py")
        code.write_text(with_plain_network(code.read_text()))
    return Path(folder)


def edit(file, old, new):
    text = Path(file).read_text()
    assert old in text
    Path(file).write_text(text.replace(old, new))


def table(classes=None):
    target = {"name": "outcome"} | ({"type": "Category", "values": classes} if classes else {})
    return {"columns": [*COLUMNS, target], "target": "outcome"}


def network(outputs, activation=nn.ReLU):
    torch.manual_seed(0)
    return nn.Sequential(nn.Linear(4, 64), activation(), nn.Linear(64, outputs))


def inputs(frame):
    """The model's inputs, computed without the product."""
    age, weight = (frame.age.fillna(50) - 50) / 10, (frame.weight.fillna(75) - 75) / 12
    return torch.tensor(np.column_stack([age, weight, frame.ward == "a", frame.ward == "b"]).astype(np.float32))


def federation(parameters=(), command=None, files=None, **spec):
    code = {"command": command} if command else {"entrypoint": ENTRYPOINT}
    learner = {**code, "files": files, "parameters": {"data": "gone.csv", **dict(parameters)}}
    return {
        "apiVersion": "metisfl.dev/v1alpha1",
        "kind": "Federation",
        "metadata": {"name": "study", "uid": "u-1"},
        "spec": {"learner": learner, "learnerGroups": [{"name": "site"}], **spec},
    }


def train(model, parameters=(), *, classes=(), keeps_code=True, code="project", **spec):
    """Start or continue the run in the folder `run` for one round, which gives the weights of `model`."""
    document = federation(parameters, **spec)
    parsed = parse_federation(document)
    folder = Path("run")
    if not folder.exists():
        folder.mkdir()
        RunIdentity("study", "u-1").mark(folder)
    (folder / "federation.yaml").write_text(yaml_text(document))

    arrays = {name: tensor.numpy() for name, tensor in model.state_dict().items()}
    layout = Layout.of(arrays)
    names = InputNames({"classes": NameList.of(classes, as_text=True)} if classes else {})
    kept = Study.freeze(parsed.spec, [Path(code)]).kept
    with closing(Store(folder, "u-1", "study", checkpoints=True, code=kept)) as store:
        if keeps_code:
            store.code_copies.record(parsed.spec)
        if declared := parsed.spec.derived_table:
            target = NumberPreparation(offset=100, scale=20)
            store.preparation = Preparation(table=declared, numbers=NUMBERS, target=target).to_json()
        if store.history.newest_number() is None:
            store.commit_initial(layout, layout.pack(arrays), names=names)
        version = store.history.newest_number() + 1
        joined = ("site-0", version, code_of(ENTRYPOINT, [code]).sha256)
        store._database.execute("INSERT INTO learner_code VALUES (?, ?, ?)", joined)
        stored = store.write_model(version, layout, layout.pack(arrays), names)
        store.commit_round(stored, record(version))
        shutil.copy(store.path(stored), folder / "model.safetensors")
    return folder


# This learner needs no framework, so its process starts quickly. It answers with a line that the test chooses.
LEARNER = """
import os, sys, warnings
import numpy as np
from metisfl_learner import Learner, Predictor

class MyLearner(Learner):
    initial_weights = train = evaluate = None

    @classmethod
    def create_predictor(cls, trained):
        print("loading")
        weight = trained.weights["weight"].item()
        return Predictor(lambda x: [%s], lambda path: [(path, float(path.read_text()))])
"""


def own_run(answer, files=(), parameters=(), name="run", listed=None):
    Path("project").mkdir(exist_ok=True)
    for file, text in {"learner.py": LEARNER % answer, **dict(files)}.items():
        Path("project", file).write_text(text)
    model = nn.Linear(1, 1, bias=False)
    nn.init.constant_(model.weight, 2)
    train(model, parameters, files=listed).rename(name)
    Path("x.txt").write_text("3")
