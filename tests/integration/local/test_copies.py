"""Local runs and `evaluate` notice a copy of a table under another name."""

import inspect
import subprocess
import sys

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

    command = subprocess.run([sys.executable, "-m", "metisfl", "evaluate", "january", "new.csv"], capture_output=True)
    assert (command.returncode, command.stderr) == (0, b"using january/model.safetensors\n")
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


def test_boosted_trees_are_not_scored_on_their_training_rows():
    for name in ("a", "copy", "new"):
        rows = pd.read_csv(f"{name}.csv")
        rows.assign(ward=rows.x.round().map({0: "north", 1: "south"}), z=rows.x + rows.y).to_csv(f"{name}.csv")
    columns = [*COLUMNS, {"name": "z"}, {"name": "ward", "type": "Category", "values": ["north", "south"]}]
    trees = {"type": "BoostedTrees", "outcome": "y", "terms": ["x", "ward"], "trees": 1, "maxDepth": 1}
    analyses = [{"name": "high", "where": "x > 0", **trees}, {"name": "all", **trees}]
    metisfl.run(federation(["a"], table={"columns": columns}, analyses=analyses), output="grown", progress=False)

    metisfl.evaluate("grown", "new.csv", analysis="all")
    for analysis, count in (("all", r"2\d\d of 300"), ("high", r"1\d\d of 1\d\d")):
        with pytest.raises(metisfl.PredictionError, match=rf"HeldOutExamplesTrained: .* copy\.csv \({count}\)"):
            metisfl.evaluate("grown", "copy.csv", analysis=analysis)
