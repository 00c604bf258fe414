"""Trains the heads of pretrained projects at sites that differ: python -m benchmarks.experiments.heads DATA...

Each DATA is a CSV file with the columns `text` and `label`, or a folder with `train` and `test` photographs. A new
project's network computes the features once. For each seed, the real controller and three real learners then take the
project's gradient steps on them, with masks. Nothing is fine-tuned.
"""

import argparse
import asyncio
import runpy
import sys
from collections.abc import Sequence
from contextlib import chdir
from pathlib import Path
from statistics import mean
from tempfile import TemporaryDirectory
from types import SimpleNamespace
from typing import Any, NamedTuple

import numpy as np
import pandas as pd
import torch
import yaml
from safetensors.numpy import load
from safetensors.torch import load_file
from sklearn.linear_model import LogisticRegression
from sklearn.model_selection import GridSearchCV
from sklearn.preprocessing import normalize

from benchmarks.experiments.projects import create_project
from benchmarks.experiments.runs import print_head, print_row
from metisfl_learner import TrainingTask
from metisfl_learner.user_code.worker import Worker
from tests.support import in_process
from tests.support.encrypted import get
from tests.support.heads import learner_on
from tests.support.seeded_runs import context_with

_SITES = 3
_OWN_SHARES = {"alike": 1 / _SITES, "different classes": 0.9}
"""The share of each class that one site has."""

_TRAINING = yaml.safe_load(
    (Path(__file__).parents[2] / "cli/metisfl_cli/templates/encoder/federation.yaml").read_text()
)["spec"]["training"]
_STEPS = _TRAINING["gradientSteps"]["count"]
_SMALL_SITE = 30


class Examples(NamedTuple):
    x: Any
    y: Any
    is_test: Any
    """It is empty if each seed draws its own test set."""


def features_of(data: Path, network: Sequence[str]) -> Examples:
    """Create a project in the current folder, and return the features that its network gives the examples."""
    options = ["--data", str(data), *([] if data.is_dir() else ["--target=label", "--text=text", "--no-person"])]
    create_project(Path(), *options, "--pretrained", *network)
    sys.modules.pop("network", None)
    sys.path.insert(0, str(Path("project").absolute()))
    code = runpy.run_path("project/learner.py")
    weights = load_file("project/pretrained.safetensors")

    if data.is_dir():
        files = sorted(data.glob("*/*/*"))
        model = code["build_model"](len(code["CLASSES"])).eval().requires_grad_(False)
        model.load_state_dict(weights)
        x = [model.features(code["load_image"](file)[None]) for file in files]
        y = [code["CLASSES"].index(file.parent.name) for file in files]
        return Examples(torch.cat(x).numpy(), np.array(y), np.array([file.parts[-3] == "test" for file in files]))

    rows = pd.read_csv(data).sort_values("text", key=lambda texts: texts.str.len(), kind="stable")
    y, classes = pd.factorize(rows.label, sort=True)
    table = SimpleNamespace(classes=list(classes), features=[], frozen_encoder=True)
    model = code["Network"](table).eval().requires_grad_(False)
    model.load_state_dict(weights)
    x = [model.embed(**model.tokenize(list(rows.text[start : start + 32]))) for start in range(0, len(rows), 32)]
    return Examples(torch.cat(x).numpy(), y, np.array([]))


async def federated_head(sites: Sequence[Any], classes: int, seed: int, folder: Path) -> Any:
    """Return the tensors of the version with the lowest held-out loss. Each site has training and held-out pairs."""
    document = in_process.federation(
        _SITES,
        _STEPS,
        training=_TRAINING | {"seed": seed},
        evaluation={"best": {"metric": "loss", "goal": "Minimise"}},
        privacy={"secureAggregation": {"type": "Masks"}},
    )
    learner, worker = learner_on(sites, classes), Worker()
    async with in_process.controller(folder, document) as addresses:
        address = addresses["grpc"]
        await asyncio.gather(*(in_process.learn(address, k, learner, folder, worker=worker) for k in range(_SITES)))
        return load((await get(addresses, "models/best")).content)


def accuracies(examples: Examples, seed: int) -> list[float]:
    """Return those of the pooled model, of the same without the held-out fifth, and of each federation."""
    x, y, is_test = examples
    random = np.random.default_rng(seed)
    if not len(is_test):
        is_test = random.random(len(y)) < 0.25
    is_held_out = ~is_test & (random.random(len(y)) < 0.2)
    is_trained = ~is_test & ~is_held_out

    unit = normalize(x)
    pooled = GridSearchCV(LogisticRegression(max_iter=500), {"alpha": [1, 1 / 3, 1 / 10, 1 / 30, 1 / 100]}, cv=3)
    pooled.fit(unit[~is_test], y[~is_test])
    smaller = LogisticRegression(max_iter=500, **pooled.best_params_).fit(unit[is_trained], y[is_trained])
    found = [model.score(unit[is_test], y[is_test]) for model in (pooled, smaller)]
    for share in _OWN_SHARES.values():
        site = (y + np.where(random.random(len(y)) < share, 0, random.integers(1, _SITES, len(y)))) % _SITES
        parts = [[part & (site == k) for part in (is_trained, is_held_out)] for k in range(_SITES)]
        sites = [[(x[rows], y[rows]) for rows in of_site] for of_site in parts]
        with TemporaryDirectory(prefix="metisfl-experiment-") as folder:
            head = asyncio.run(federated_head(sites, int(y.max()) + 1, seed, Path(folder)))
        found.append(np.mean((x[is_test] @ head["head.weight"].T + head["head.bias"]).argmax(axis=1) == y[is_test]))
    return found


def probe(examples: Examples) -> list[str]:
    """Attack the updates of a site with 30 examples, of which the first is the only one of its class.

    Returns how many examples one division recovers to 0.01 deviations, and the correlation between that first example
    and its class's gradient, in one update and in the mean of all. The head stays at zero, which helps the attacker.
    """
    x, y, _ = examples
    random = np.random.default_rng(0)
    rows = [random.choice(np.flatnonzero(y == 0)), *random.choice(np.flatnonzero(y), _SMALL_SITE - 1, replace=False)]
    learner = learner_on([[(x[rows], y[rows])] * 2], int(y.max()) + 1)(context_with(1))
    weights = learner.initial_weights()
    recovered, estimates = set(), []
    for step in range(1, _STEPS + 1):
        task = TrainingTask(round=step, epochs=1, batch_size=16, learning_rate=0, seed=step, gradient_step=True)
        update = learner.train(weights, task).weights
        guesses = update["head.weight"] / update["head.bias"][:, None]
        distances = np.abs((guesses[:, None] - x[rows]) / x.std(axis=0)).max(axis=2)
        recovered.update(np.flatnonzero(distances.min(axis=0) < 0.01))
        # The gradient also has a multiple of the site's mean, which the attacker is given.
        estimates.append(update["head.weight"][0] - update["head.bias"][0] * x[rows].mean(axis=0))
    own = x[rows[0]] - x[rows].mean(axis=0)
    correlations = [np.corrcoef(estimate, own)[0, 1] for estimate in (estimates[0], np.mean(estimates, axis=0))]
    return [str(len(recovered)), *(f"{each:.2f}" for each in correlations)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("data", nargs="+", type=lambda path: Path(path).absolute())
    parser.add_argument("--pretrained", nargs=1, default=[], help="the network, unless it is the default")
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--cache", type=Path, default="build/features", help="the folder that keeps the features")
    given = parser.parse_args()
    given.cache.mkdir(parents=True, exist_ok=True)

    print_head(["data", "pooled", "without held-out", *_OWN_SHARES, "recovered", "one update", "all updates"])
    for data in given.data:
        file = given.cache / f"{'-'.join([data.stem, *given.pretrained]).replace('/', '-')}.npz"
        if not file.exists():
            with TemporaryDirectory(prefix="metisfl-experiment-") as folder, chdir(folder):
                computed = features_of(data, given.pretrained)
            np.savez(file, *computed)
        examples = Examples(*np.load(file).values())
        columns = 100 * np.transpose([accuracies(examples, seed) for seed in range(1, given.seeds + 1)])
        cells = [f"{mean(column):.1f} ({min(column):.1f}–{max(column):.1f})" for column in columns]
        print_row([data.stem, *cells, *probe(examples)])


if __name__ == "__main__":
    main()
