"""`metisfl new` with codes for missing values, a class named NA, and files that code two classes differently."""

import shlex
from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from metisfl.spec import FederationFile
from metisfl_cli.learners import learners_of
from metisfl_learner.tasks.local import local_context
from tests.unit.cli.learners.new_tables import new

pytestmark = pytest.mark.extended

CHANCE = np.random.default_rng(0)
X = CHANCE.normal(size=400).round(3)
ILL = (CHANCE.random(400) < 0.3).astype(int)
PRESSURE = CHANCE.integers(80, 181, 400)
INCOME = CHANCE.lognormal(10, 1, 400).round()
ROW = np.arange(400)


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def table(target, **columns):
    return pd.DataFrame({"x": X, **columns, "y": target})


def advised(said):
    """Return the options -p that a message names."""
    values = [shlex.split(text.split(", ")[0].split(". ")[0])[0] for text in said.split("-p ")[1:]]
    return [f"--parameters={value}" for value in values]


def read_by_sites(name):
    """Return a column as each learner of the project reads it, without missing values."""
    learners = learners_of(FederationFile.read(Path("project/federation.yaml")).checked())
    return [list(local_context(terms, {}).table(terms.parameters["data"]).frame[name].dropna()) for terms in learners]


@pytest.mark.parametrize(("answer", "classes"), [(0, ["AS", "EU", "NA"]), (1, ["AS", "EU"])])
def test_many_targets_of_na_need_an_answer(answer, classes):
    markets = np.resize(["AS", "EU", "NA"], 400)
    said, _ = new([table(markets)] * 2, exit_code=1)
    assert "266 of 800 rows have NA as their target 'y'. Is that a class" in said
    _, spec = new([table(markets)] * 2, advised(said)[answer])
    assert spec.table.columns[1].values == classes
    assert read_by_sites("y")[0] == [market for market in markets if market in classes]


@pytest.mark.parametrize(
    ("target", "every"), [(PRESSURE, 4), (ILL, 4), (np.take(["no", "yes"], ILL), 4), (np.take(["AS", "EU"], ILL), 20)]
)
def test_other_rows_without_a_target_are_counted_by_their_markers(target, every):
    cells = np.select([ROW % every == 0, ROW == 1], ["NA", ""], target.astype(str))
    said, _ = new([table(cells)])
    assert f"{400 // every + 1} of 400 are left out; 'y' is 'NA' in {400 // every}, empty in 1" in said
