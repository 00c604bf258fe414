"""Pooled metrics equal scikit-learn's on all rows, however the rows are divided among sites and batches."""

import numpy as np
import pytest
from sklearn import metrics as oracle

from metisfl.metrics.pooled import total_of, values_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_controller.transfers.checks import UploadError, check_evaluation
from metisfl_learner import Evaluation
from metisfl_learner.pooling import PooledMetrics
from metisfl_learner.user_code.checks import LearnerError, evaluation, own_metrics

SCORES = {"precision": oracle.precision_score, "recall": oracle.recall_score, "f1": oracle.f1_score}


def pooled(names, add, targets, predicted, random):
    """The totals of three sites with two batches each. Some batches are empty."""
    batches = np.split(np.arange(len(targets)), np.sort(random.integers(0, len(targets), 5)))
    sites = [PooledMetrics(names) for _ in range(3)]
    for number, batch in enumerate(batches):
        add(sites[number // 2], targets[batch], predicted[batch])
    return {name: total_of(name, [site.sums[name] for site in sites]) for name in names}


@pytest.mark.parametrize("seed", range(5))
@pytest.mark.parametrize(("classes", "rows"), [(2, 4), (2, 200), (7, 6), (7, 200)])
def test_classes(seed, classes, rows):
    random = np.random.default_rng(seed)
    targets, predicted = np.sort(random.integers(0, classes, rows)), random.integers(0, classes, rows)
    totals = pooled([*SCORES, "confusion_matrix"], lambda p, *a: p.add_classes(*a, classes), targets, predicted, random)
    average = "binary" if classes == 2 else "macro"
    expected = {name: score(targets, predicted, average=average, zero_division=0) for name, score in SCORES.items()}
    assert values_of(totals) == pytest.approx(expected, abs=1e-14)
    assert (totals["confusion_matrix"] == oracle.confusion_matrix(targets, predicted, labels=range(classes))).all()


@pytest.mark.parametrize(("shape", "average"), [((50,), "binary"), ((50, 1), "binary"), ((50, 2), "macro")])
def test_decisions(shape, average):
    random = np.random.default_rng(0)
    targets, predicted = random.random(shape) < 0.3, random.random(shape) < 0.5
    totals = pooled(list(SCORES), PooledMetrics.add_decisions, targets, predicted, random)
    assert values_of(totals) == pytest.approx({n: f(targets, predicted, average=average) for n, f in SCORES.items()})


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize(
    ("shape", "offset", "spread"), [((60,), 0, 1), ((60, 3), -5, 1), ((60,), 2e9, 1), ((60,), 4, 0)]
)
def test_values(seed, shape, offset, spread):
    random = np.random.default_rng(seed)
    targets = offset + spread * np.sort(random.normal(size=shape), axis=0)
    predicted = targets + random.normal(0, 0.5, shape)
    totals = pooled(["rmse", "r2"], PooledMetrics.add_values, targets, predicted, random)
    expected = {"rmse": oracle.root_mean_squared_error(targets, predicted), "r2": oracle.r2_score(targets, predicted)}
    assert values_of(totals) == pytest.approx(expected, rel=1e-6)


def test_perplexity_weighs_tokens():
    metrics = PooledMetrics("perplexity")
    for total, tokens in ((3 * np.log(2), 3), (np.log(32), 1), (0, 0)):
        metrics.add_cross_entropy(total, tokens)
    assert values_of(metrics.sums) == {"perplexity": pytest.approx(4)}


@pytest.mark.parametrize(
    ("use", "message"),
    [
        (lambda: PooledMetrics(["F1"]), "'F1' is not a pooled metric; choose from precision"),
        (lambda: PooledMetrics(["f1"]).sums, "f1 cannot be computed"),
        (lambda: PooledMetrics(["f1"]).add_classes([0, 2], [0, 1], 2), "whole numbers from 0 to 1"),
        (lambda: PooledMetrics(["f1"]).add_classes([0, 1], [0.2, 0.9], 2), "whole numbers"),
        (lambda: PooledMetrics(["f1"]).add_classes(["a"], ["a"], 2), "whole numbers"),
        (lambda: PooledMetrics(["r2"]).add_values([1, 2], [[1, 2], [3, 4]]), "do not fit"),
        (lambda: PooledMetrics(["confusion_matrix"]).add_classes([0], [0], 50_000), "at most 128 classes"),
    ],
)
def test_mistakes_are_named(use, message):
    with pytest.raises(ValueError, match=message):
        use()


def test_sums_that_are_not_finite_are_left_out():
    message = evaluation(Evaluation(2, {"loss": 1}, sums={"rmse": [2, np.nan], "f1": [1, 1, 1]}), "", 0)
    assert (own_metrics(message), list(message.undefined_metrics)) == ({"loss": 1, "f1": 1}, ["rmse"])


def test_a_name_cannot_be_a_mean_and_pooled():
    with pytest.raises(LearnerError, match="'f1' both as a metric and as sums"):
        evaluation(Evaluation(2, {"f1": 1}, sums={"f1": [1, 1, 1]}), "", 0)


@pytest.mark.parametrize(
    ("name", "values", "message"),
    [
        ("f2", [1], "not a pooled metric"),
        ("f1", [1, 2], "do not form 3 rows"),
        ("confusion_matrix", [], "do not form a square"),
        ("rmse", [-1, 1], "negative"),
        ("rmse", [1, np.inf], "not finite"),
        ("rmse", [1] * 20_000, "at most 16384"),
    ],
)
def test_the_controller_refuses_unusable_sums(name, values, message):
    with pytest.raises(UploadError, match=message):
        check_evaluation(pb.Evaluation(examples=1, sums=[pb.MetricSums(name=name, values=values)]))
