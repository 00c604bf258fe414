"""A predictor reads a model's outputs as its loss does, and `metisfl check` finds one that differs from its learner."""

import json
import runpy
import sys
from pathlib import Path
from types import SimpleNamespace

import numpy as np
import pytest
import torch

import metisfl
from metisfl.metrics.pooled import values_of
from metisfl_learner.adapters.torch import TorchLearner, torch_predictor
from metisfl_learner.user_code.table_request import context_without_data
from tests.unit.prediction.stored_runs import command, federation, inputs, table, train

pytestmark = pytest.mark.extended

LEARNER = """
import numpy as np, torch
from torch import nn
from torch.nn import functional as F
from metisfl_learner.adapters.torch import TorchLearner, torch_predictor

loss = {loss}

def build():
    torch.manual_seed(0)
    return nn.Sequential(nn.Linear(4, 8), nn.Sigmoid(), {head})

def read(path):
    return ((str(number), x) for number, x in enumerate(np.load(path)))

class MyLearner(TorchLearner):
    def __init__(self, context):
        table = context.table("site.csv", held_out=0.3)
        train, (x, y) = table.train, table.test
        {change}
        super().__init__(context, build(), train, (x, y), loss=loss, pooled_metrics=[] if table.classes else ["rmse"])
    {method}

    @classmethod
    def create_predictor(cls, trained):
        return torch_predictor(build(), trained, {options})
"""
TWO = ["no", "yes"]
THREE = ["I", "II", "III"]
REGRESSION = {"classes": None, "head": "nn.Linear(8, 1), nn.Flatten(0)", "loss": "nn.MSELoss()"}
OWN_LOOP = {**REGRESSION, "method": "def evaluate(self, weights): return super().evaluate(weights)"}
ARRAYS = "x, y = np.load('x.npy') %s, np.arange(200) %% 2; train, x, y = (x[50:], y[50:]), x[:50], y[:50]"


def check(patients, classes=TWO, head="nn.Linear(8, 2)", loss="None", change="", method="", options="", stops=False):
    """Write a project, and return what `metisfl check` says about it."""
    patients.assign(outcome=np.resize(classes or [1, 2, 4, 5], 200)).to_csv("site.csv", index=False)
    np.save("x.npy", inputs(patients).numpy())
    Path("project").mkdir()
    code = LEARNER.format(head=head, loss=loss, change=change, method=method, options=options)
    Path("project/learner.py").write_text(code)
    Path("project/federation.yaml").write_text(json.dumps(federation({"data": "x.npy"}, table=table(classes))))
    result = command("check", "project")
    sys.modules.pop("learner", None)
    assert bool(result.exit_code) == stops, result.output
    return result.output


@pytest.mark.parametrize(
    ("classes", "head", "loss"),
    [
        (THREE, "nn.Linear(8, 3)", "None"),
        (THREE, "nn.Linear(8, 3), nn.LogSoftmax(1)", "nn.NLLLoss()"),
        (THREE, "nn.Linear(8, 3), nn.Softmax(1)", "lambda p, y: F.nll_loss(p.log(), y)"),
        (TWO, "nn.Linear(8, 1)", "lambda z, y: nn.BCEWithLogitsLoss()(z[:, 0], y.float())"),
        (TWO, "nn.Linear(8, 1), nn.Sigmoid(), nn.Flatten(0)", "lambda p, y: nn.BCELoss()(p, y.float())"),
    ],
)
def test_evaluate_reproduces_the_learners_metrics(patients, classes, head, loss):
    assert "agrees with the learner" in check(patients, classes, head, loss)
    code = runpy.run_path("project/learner.py")
    model = code["build"]()
    model[2].weight.data *= 8
    train(model, table=table(classes))
    examples = inputs(patients), torch.arange(200) % len(classes)
    learner = TorchLearner(context_without_data({}), model, examples, examples, code["loss"], pooled_metrics=["auc"])
    reported = learner.evaluate(learner.initial_weights())

    scores = metisfl.evaluate("run", "site.csv").metrics
    assert {"loss": scores["log_loss"], "accuracy": scores["accuracy"]} == pytest.approx(reported.metrics, rel=1e-5)
    assert scores["auc"] == pytest.approx(values_of(reported.sums)["auc"], abs=0.003)
    heading = f"probability of {classes[1]}"
    alone, together = (metisfl.predict("run", rows).columns[heading][0] for rows in (patients[:1], patients))
    assert alone == pytest.approx(together, rel=1e-5)


@pytest.mark.parametrize(
    ("edits", "problem"),
    [
        ({"change": "x[:, 0] *= 2"}, "transform the inputs"),
        ({"change": "x = np.tanh(x)", "options": "preprocess=torch.tanh"}, None),
        ({"change": "x, y = x[::-1].copy(), y[::-1].copy()"}, None),
        ({"loss": "lambda z, y: F.cross_entropy(z - F.one_hot(y, 2), y)"}, None),
        ({"head": "nn.Linear(8, 2), nn.Softmax(1)"}, "remove that layer"),
        ({"head": "nn.Linear(8, 2), nn.Softmax(1)", "options": "postprocess=nn.Softmax(1)"}, None),
        ({"options": "wrong=1"}, "it raised TypeError"),
        ({"change": ARRAYS % "", "options": "read=read"}, None),
        ({"change": ARRAYS % "/ 255", "options": "read=read"}, "transform the inputs"),
        (REGRESSION, None),
        ({**REGRESSION, "change": "y = np.log(y)"}, "transforms the target"),
        ({**REGRESSION, "change": "y = np.log(y)", "options": "postprocess=torch.exp"}, None),
        (OWN_LOOP, None),
        ({**OWN_LOOP, "change": "y = y * 2"}, "another rmse"),
    ],
)
def test_check_stops_only_at_a_predictor_that_differs(patients, edits, problem):
    said = check(patients, **edits, stops=problem not in (None, "it raised TypeError"))
    assert (problem or "agrees with the learner") in said
    assert ("create_predictor()" in said) == bool(problem)


@pytest.mark.parametrize("rows", [1, 2049])
def test_many_rows_get_the_outputs_of_one_batch(rows):
    class Sum(torch.nn.Module):
        def forward(self, x):
            return x.sum(dim=1, keepdim=True).squeeze()

    x = np.arange(2 * rows, dtype=np.float32).reshape(rows, 2)
    predictor = torch_predictor(Sum(), SimpleNamespace(weights={}, classes=[]))
    assert predictor.predict(x).tolist() == [4 * row + 1 for row in range(rows)]
