"""The page "Compare methods", and sweeps of the projects of `metisfl new`."""

import csv
import re
import shlex
import shutil
import sqlite3
from contextlib import closing
from importlib.util import find_spec
from pathlib import Path

import numpy as np
import pytest

import metisfl
from tests.support import commands

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

ROOT = Path(__file__).parents[3]
PAGE = ROOT / "docs" / "training" / "compare-methods.md"


def succeed(folder, *arguments):
    done = commands.run(arguments, folder, forked=False, seconds=900)
    assert done.returncode == 0, done.stdout + done.stderr


def rows(folder):
    with (folder / "table.csv").open(encoding="utf-8-sig") as file:
        return list(csv.DictReader(file))


def scores(run, seed):
    """The accuracy and the loss of a saved perceptron on the digits that this seed holds out."""
    from sklearn.datasets import load_digits
    from sklearn.metrics import log_loss

    from metisfl_learner.partitioning import held_out_split

    images, digits = load_digits(return_X_y=True)
    held_out = held_out_split(digits, fraction=0.2, seed=seed).test
    model = metisfl.read_model(run / "model.safetensors")
    hidden = np.maximum(0, images[held_out] / 16 @ model["0.weight"].T + model["0.bias"])
    odds = np.exp(hidden @ model["2.weight"].T + model["2.bias"])
    probabilities = odds / odds.sum(axis=1, keepdims=True)
    return np.mean(odds.argmax(axis=1) == digits[held_out]), log_loss(digits[held_out], probabilities)


def check_numbers(results):
    table = rows(results)
    assert len(table) == 18
    for row in table:
        runs = results / f"{row['method'].replace(' ', '_')},training.learningRate={row['training.learningRate']}"
        by_metric = np.transpose([scores(runs / f"seed-{seed}", seed) for seed in (1, 2, 3)])
        for name, values in zip(("accuracy", "loss"), by_metric, strict=True):
            assert float(row[name]) == pytest.approx(values.mean(), abs=1e-5)
            assert float(row[f"{name} deviation"]) == pytest.approx(values.std(ddof=1), abs=1e-5)


def test_each_number_of_the_page_equals_its_recomputation_from_the_saved_models(tmp_path):
    shutil.copytree(ROOT / "examples" / "compare-methods", tmp_path, dirs_exist_ok=True)
    command = re.search(r"^    metisfl (sweep .*)", PAGE.read_text().replace("\\\n", ""), re.MULTILINE)[1]
    succeed(tmp_path, *shlex.split(command), "--set", "termination.maxRounds=3")
    check_numbers(tmp_path / "results")


@pytest.mark.parametrize("framework", ["torch", "sklearn", "keras", "jax", "transformers"])
def test_the_central_baseline_of_a_new_project_trains_on_the_examples_of_all_sites(tmp_path, monkeypatch, framework):
    monkeypatch.setenv("KERAS_BACKEND", "torch")
    if not find_spec(framework):
        pytest.skip(f"needs {framework}")
    succeed(tmp_path, "new", "project", "--framework", framework)
    succeed(tmp_path, "sweep", "project", "--baseline", "central", "--set", "termination.maxRounds=1", "--output", "a")

    def trained_examples(method):
        with closing(sqlite3.connect(tmp_path / "a" / method / "seed-0" / "history.sqlite")) as history:
            return [examples for (examples,) in history.execute("SELECT examples FROM participants")]

    assert trained_examples("central") == [sum(trained_examples("federated"))]
