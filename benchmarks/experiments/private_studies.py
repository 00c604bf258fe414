"""What private statistics and metrics cost (docs/measurements/cost-of-privacy.md).

    python -m benchmarks.experiments.private_studies [scaling] [metrics]

Sites are simulated in one process, with the product's questions, noise, budgets and private steps. The data has seeds,
and the noise has none, so figures vary a little.

In `scaling`, each site has 2,000 rows, of which it trains on 1,600. There are 20 log-normal columns, whose declared
`max` is two to four times their 99.99th percentile. A logistic regression is trained for ten rounds of one epoch, with
batches of 200 and the best of six learning rates. The AUC is that on 20,000 other rows.
"""

import itertools
import sys
from collections.abc import Callable, Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray
from sklearn.metrics import roc_auc_score

from metisfl.api.statistics import StatisticsDocument
from metisfl.differential_privacy.budget import Budget
from metisfl.differential_privacy.integer_noise import SCALE, with_noise
from metisfl.differential_privacy.shares import metrics_noise, statistics_cost, statistics_noise
from metisfl.metrics.private import NoisyCounts, Predictions
from metisfl.spec.table import TableSpec
from metisfl.tables.counted import Counted
from metisfl.tables.preparation import Preparation
from metisfl.tables.private_statistics import NoisyMeans, PrivateMeans, PrivateQuestion, TrainingPlan, Units
from metisfl.tables.statistics import statistics_of_rows
from metisfl.wire.sums import Summands
from metisfl_learner.private_training import PrivateTraining

Floats = NDArray[Any]

EPSILON = 3.0
DELTA = 1e-5
SITES = 5
ROWS = 2000
COLUMNS = 20
SEEDS = 6
ROUNDS = 10
BATCH = 200
LEARNING_RATES = (0.1, 0.3, 1.0, 3.0, 10.0, 30.0)
TRAINED = SITES * ROWS * 4 // 5
"""A fifth of each site's rows is held out. The AUC comes from further rows, so that it has no sampling error."""


def cohort(seed: int) -> tuple[dict[str, Floats], Floats, dict[str, Any]]:
    """Log-normal columns of different scales, whose declared max is 2 to 4 times their 99.99th percentile."""
    rng = np.random.default_rng(seed)
    rows = TRAINED + 20_000
    skews = rng.uniform(0.3, 0.9, COLUMNS)
    scales = 10 ** rng.uniform(-1, 3, COLUMNS)
    x = scales * np.exp(skews * rng.normal(size=(rows, COLUMNS)))
    weights = rng.normal(size=COLUMNS)
    logits = (x - x.mean(axis=0)) / x.std(axis=0) @ weights * 1.3 / np.linalg.norm(weights) - 0.8
    bounds = scales * np.exp(3.72 * skews) * rng.uniform(2, 4, COLUMNS)
    declared = [{"name": f"x{index}", "min": "0", "max": f"{bound:.3f}"} for index, bound in enumerate(bounds)]
    columns = {f"x{index}": x[:, index].clip(0, bound) for index, bound in enumerate(bounds)}
    return columns, rng.random(rows) < _sigmoid(logits), {"columns": declared}


def private_statistics(table: TableSpec, columns: dict[str, Floats], sites: Sequence[Floats]) -> StatisticsDocument:
    noise = statistics_noise(EPSILON, DELTA)

    def total(question: PrivateQuestion) -> Summands:
        answers = (question.exact_answer(Units(table, columns, rows)).wide for rows in sites)
        noisy = [(units, *with_noise(rest, noise * question.sensitivity(table) * SCALE)) for units, *rest in answers]
        return Summands(tuple(map(sum, zip(*noisy, strict=True))), np.array([len(sites)]))

    means = NoisyMeans.of(table, total(PrivateMeans()), noise)
    return means.document(total(means.deviations(TrainingPlan())), "Example")


def trained_auc(x: Floats, y: Floats, sites: Sequence[Floats], noise: float, learning_rate: float) -> float:
    """The AUC of a logistic regression, after FedAvg with one epoch of DP-SGD in each round."""
    x = np.column_stack([x, np.ones(len(x))])
    rows = len(sites[0])

    def trained(weights: Floats, own: Floats) -> Floats:
        steps = PrivateTraining(rows, BATCH / rows, rows // BATCH, 1.0, noise)
        for batch in itertools.islice(steps.batches(rows), steps.steps):
            inputs = x[own[batch]]
            errors = _sigmoid(inputs @ weights) - y[own[batch]]
            weights = weights - learning_rate * steps.noisy_mean(errors[:, None] * inputs)
        return weights

    model = np.zeros(x.shape[1])
    for _ in range(ROUNDS):
        model = np.mean([trained(model, own) for own in sites], axis=0)
    return float(roc_auc_score(y[TRAINED:], x[TRAINED:] @ model))


def scaling() -> None:
    sites = np.split(np.arange(TRAINED), SITES)
    rows = TRAINED // SITES
    budgets = (Budget(EPSILON, DELTA), Budget(EPSILON, DELTA, statistics_cost(EPSILON, DELTA)))
    whole, rest = (each.noise_for(BATCH / rows, rows // BATCH, ROUNDS, ROUNDS) for each in budgets)
    print(f"noise multiplier of training: {whole:.3f}, and {rest:.3f} after private statistics")
    found: dict[str, list[list[float]]] = {}
    for seed in range(SEEDS):
        columns, y, declared = cohort(seed)
        table = TableSpec.model_validate(declared)
        variants = {
            "exact": (Preparation.of(table, statistics_of_rows(Counted(table, columns, np.arange(TRAINED)))), whole),
            "Private": (Preparation.of(table, private_statistics(table, columns, sites)), rest),
            "Range": (Preparation.of(TableSpec.model_validate(declared | {"scaling": "Range"}), None), whole),
        }
        for name, (preparation, noise) in variants.items():
            x = preparation.inputs(columns, np.arange(len(y)))
            found.setdefault(name, []).append([trained_auc(x, y, sites, noise, rate) for rate in LEARNING_RATES])
    best = {name: np.array(aucs)[:, np.mean(aucs, axis=0).argmax()] for name, aucs in found.items()}
    for name, aucs in best.items():
        rate = LEARNING_RATES[np.mean(found[name], axis=0).argmax()]
        gaps = best["exact"] - aucs
        print(
            f"{name:8} rate {rate:<4g} AUC {aucs.mean():.4f}, {gaps.mean():.4f} below exact, at most {gaps.max():.4f}"
        )


def metrics() -> None:
    for rows, versions, offset in ((2500, 1, -0.8), (2500, 4, -0.8), (2500, 1, -3.5), (500, 1, -0.8), (125, 1, -0.8)):
        noise = metrics_noise(EPSILON, DELTA, versions)
        errors = []
        stated = []
        for seed in range(200):
            rng = np.random.default_rng(seed)
            logits = rng.normal(offset, 1.2, rows)
            targets = rng.random(rows) < _sigmoid(logits)
            parts = np.array_split(np.array([targets, logits]), SITES, axis=1)
            histograms = (Predictions(scores=[part]).histogram(part.shape[1]) for part in parts)
            counts = np.sum([with_noise(each, noise * SCALE) for each in histograms], axis=0) / SCALE
            found = NoisyCounts(np.array([counts, np.full(len(counts), SITES * noise**2)]), rows).estimates()
            exact = {"accuracy": np.mean((logits > 0) == targets), "auc": roc_auc_score(targets, logits)}
            errors.append([found[name].value - value for name, value in exact.items()])
            stated.append([found[name].error for name in exact])
        true = np.sqrt(np.mean(np.square(errors), axis=0))
        told = np.median(stated, axis=0)
        print(
            f"{rows:5} rows, {targets.mean():3.0%} positive, {versions} versions: RMS error of accuracy {true[0]:.4f} "
            f"(stated {told[0]:.4f}), of auc {true[1]:.4f} (stated {told[1]:.4f})"
        )


def _sigmoid(logits: Floats) -> Floats:
    return np.asarray(0.5 + 0.5 * np.tanh(logits / 2))


EXPERIMENTS: dict[str, Callable[[], None]] = {each.__name__: each for each in (scaling, metrics)}

if __name__ == "__main__":
    for chosen in sys.argv[1:] or EXPERIMENTS:
        EXPERIMENTS[chosen]()
