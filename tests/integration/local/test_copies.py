"""Local runs and `evaluate` notice a copy of a table under another name."""

import inspect

import numpy as np
import pandas as pd
import pytest

import metisfl
from tests.support import row_learners

LEARNER = """
from metisfl_learner import Predictor

class Site(TableLearner):
    @classmethod
    def create_predictor(cls, trained):
        return Predictor(lambda x: x[:, 0])
"""
COLUMNS = [{"name": "x"}, {"name": "y"}]


def federation(files, **spec):
    groups = [{"name": name, "parameters": {"data": f"{name}.csv"}} for name in files]
    head = {"apiVersion": "metisfl.dev/v1alpha1", "kind": "Federation", "metadata": {"name": "copies"}}
    return head | {"spec": {"learnerGroups": groups, **spec}}


@pytest.fixture(autouse=True)
def _files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    chance = np.random.default_rng(0)
    rows, new = (pd.DataFrame(chance.normal(size=(300, 2)).round(3), columns=["x", "y"]) for _ in range(2))
    rows.to_csv("a.csv", index=False)
    rows[::-1].assign(exported="july").to_csv("copy.csv", index=False)
    new.to_csv("new.csv", index=False)


def test_a_model_is_not_scored_on_its_training_rows(tmp_path, capsys):
    (tmp_path / "copy_site.py").write_text(inspect.getsource(row_learners) + LEARNER)
    spec = {
        "learner": {"entrypoint": "copy_site:Site"},
        "table": {"columns": COLUMNS, "target": "y"},
        "termination": {"maxRounds": 1},
    }
    metisfl.run(federation(["a"], **spec), output="january", progress=False)

    metisfl.evaluate("january", "new.csv")
    with pytest.raises(metisfl.PredictionError, match=r"HeldOutExamplesTrained: .* rows of copy\.csv \(2\d\d of 300\)"):
        metisfl.evaluate("january", "copy.csv")
    metisfl.evaluate("january", "copy.csv", accept=["HeldOutExamplesTrained"])
    assert "warning: the run has trained on rows of copy.csv" in capsys.readouterr().err

    initial = {"from": "File", "file": "january/model.safetensors"}
    with pytest.raises(metisfl.RunError, match="HeldOutExamplesTrained: the initial model was trained on rows"):
        metisfl.run(federation(["copy"], initialModel=initial, **spec), output="july", progress=False)


def test_an_analysis_counts_no_row_twice():
    spec = {"table": {"columns": COLUMNS}, "analyses": [{"name": "all", "type": "Table"}]}
    with pytest.raises(metisfl.RunError, match=r"RowsRepeated: this learner and (a|copy)-0 have the same rows"):
        metisfl.run(federation(["a", "copy"], **spec), output="stopped", progress=False)
