"""A simulation collects the statistics of a table as a run does, and trains a new project for it."""

import json
from pathlib import Path

import numpy as np
import pandas as pd
import pytest
from sklearn.linear_model import LogisticRegression

from tests.support import commands

DATA = Path(__file__).parents[3] / "examples" / "own-data" / "data"


def metisfl(folder, *arguments):
    done = commands.run(arguments, folder)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def summary(folder):
    return json.loads((folder / "summary.json").read_text())


@pytest.mark.usefixtures("preloaded_torch")
def test_a_new_table_project_has_the_statistics_and_the_model_of_a_run(tmp_path):
    sites = [word for name in "ab" for word in ("--data", DATA / f"hospital-{name}.csv")]
    metisfl(tmp_path, "new", "project", *sites, "--target", "benign")
    fields = ("termination.maxRounds=4", "training.gradientSteps.localRounds=2", "aggregation.deterministic=true")
    options = [word for field in (*fields, "training.seed=1", "training.batchSize=16") for word in ("--set", field)]
    metisfl(tmp_path, "run", "project", "--output", "run", *options)
    metisfl(tmp_path, "simulate", "project", "--output", "simulated", *options)

    run, simulated = summary(tmp_path / "run"), summary(tmp_path / "simulated")
    assert simulated["statistics"] == run["statistics"]
    assert [each["reason"] for each in simulated["warnings"]] == [each["reason"] for each in run["warnings"]]
    assert (tmp_path / "simulated/model.safetensors").read_bytes() == (tmp_path / "run/model.safetensors").read_bytes()

    # The statistics are stored, so a resumed simulation prepares the rows alike.
    longer = ("--set", "termination.maxRounds=5", "--resume")
    metisfl(tmp_path, "simulate", "project", "--output", "simulated", *options, *longer)
    assert summary(tmp_path / "simulated")["statistics"] == run["statistics"]


@pytest.mark.slow
@pytest.mark.usefixtures("preloaded_torch")
def test_a_wide_table_with_weak_markers_is_learned_as_by_a_pooled_regression(tmp_path):
    random = np.random.default_rng(0)
    is_ill = random.random(800) < 0.4
    x = random.normal(size=(800, 1000)) + random.normal(size=(800, 10)) @ random.normal(size=(10, 1000)) / 10**0.5
    x[:, :50] += 0.7 * is_ill[:, None]
    rows = pd.DataFrame(x.round(2)).add_prefix("marker").assign(y=np.where(is_ill, "ill", "well"))
    at_clinic = is_ill[:200] ^ (random.random(200) < 0.1)
    for name, part in {"clinic": rows[:200][at_clinic], "practice": rows[:200][~at_clinic], "test": rows[200:]}.items():
        part.to_csv(tmp_path / f"{name}.csv", index=False)

    metisfl(tmp_path, "new", "project", "--data", "clinic.csv", "--data", "practice.csv", "--target", "y")
    metisfl(tmp_path, "simulate", "project", "--output", "trained")
    scores = json.loads(commands.run(("evaluate", "trained", "test.csv", "--json"), tmp_path).stdout)
    # The project holds out a fifth of the rows. Two choices of that fifth differ by a few points.
    pooled = LogisticRegression(max_iter=500).fit(x[:160], is_ill[:160]).score(x[200:], is_ill[200:])
    assert scores["metrics"]["accuracy"] > pooled - 0.05
