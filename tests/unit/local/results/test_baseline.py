"""The trivial baseline of a run equals the metric of scikit-learn's dummy models."""

import json

import numpy as np
import pytest
from sklearn.dummy import DummyClassifier, DummyRegressor
from sklearn.metrics import confusion_matrix, precision_score, r2_score, recall_score, root_mean_squared_error

from metisfl.api import ConfusionMatrix, MetricValue, PartialConfusionMatrix
from metisfl.api.statistics import CategoryCount, ColumnStatistics, StatisticsDocument
from metisfl_driver.local.results.baseline import trivial_baseline
from tests.support.local_samples import YAML, record

CLASSES = ["maybe", "no", "yes"]
RANDOM = np.random.default_rng(0)


def run_with(target, statistics=None, **fields):
    table = {"columns": [{"name": "x"}, {"name": "y", **target}], "target": "y"}
    plain = record(1)
    changes = {
        "federation_yaml": f"{YAML}  table: {json.dumps(table)}\n",
        "document": plain.document.model_copy(update=fields),
        "statistics": statistics,
    }
    return plain.model_copy(update=changes)


def test_a_classifier_is_compared_with_the_most_frequent_class():
    y = RANDOM.choice(3, 500, p=[0.1, 0.7, 0.2])
    counts = confusion_matrix(y, RANDOM.choice(3, 500, p=[0.8, 0.1, 0.1])).tolist()
    matrix = ConfusionMatrix(version=1, source="Learners", counts=counts, classes=CLASSES)
    baseline = trivial_baseline(run_with({"type": "Category", "values": CLASSES}, confusion_matrices=[matrix]))
    assert (baseline.metric, baseline.method) == ("accuracy", "always answering 'no'")
    assert baseline.value == pytest.approx(DummyClassifier().fit(y, y).score(y, y))


@pytest.mark.parametrize(
    ("classes", "counted", "tested", "expected"),
    [(CLASSES, 4, 360, 0.89), (None, 4, 360, None), (CLASSES, 3, 360, None), (CLASSES, 4, 270, None)],
)
def test_with_hidden_cells_the_statistics_of_the_same_sites_give_the_baseline(classes, counted, tested, expected):
    categories = [CategoryCount(values=["no"], count=890), CategoryCount(values=["maybe", "yes"], count=110)]
    column = ColumnStatistics(name="y", learners=3, categories=categories)
    statistics = StatisticsDocument(learners=counted, rows=1000, min_count=11, columns=[column])
    matrix = PartialConfusionMatrix(version=1, source="Learners", counts=[[None] * 3] * 3, classes=classes)
    metrics = [MetricValue(name="accuracy", value=0.9, version=1, examples=tested)]
    target = {"type": "Category", "values": CLASSES}
    run = run_with(target, statistics, partial_confusion_matrices=[matrix], metrics=metrics)
    baseline = trivial_baseline(run)
    assert (baseline and baseline.value) == expected


def test_a_regression_is_compared_with_the_mean():
    y = RANDOM.normal(300, 40, 200)
    predicted = y + RANDOM.normal(5, 20, 200)
    values = {"rmse": root_mean_squared_error(y, predicted), "r2": r2_score(y, predicted)}
    metrics = [MetricValue(name=name, value=values[name], version=1, examples=200, pooled=True) for name in values]
    expected = root_mean_squared_error(y, DummyRegressor().fit(y, y).predict(y))
    assert trivial_baseline(run_with({}, metrics=metrics)).value == pytest.approx(expected)
    assert trivial_baseline(run_with({}, metrics=metrics[:1])) is None


@pytest.mark.parametrize("counts", [(345, 0, 15, 0), (340, 5, 10, 5), (341, 4, 9, 6), (0, 15, 0, 345), (6, 9, 4, 341)])
def test_a_result_is_judged_by_the_held_out_classes_even_if_their_counts_are_hidden(counts):
    y, predicted = np.repeat([0, 0, 1, 1], counts), np.repeat([0, 1, 0, 1], counts)
    values = {
        "accuracy": np.mean(y == predicted),
        "recall": recall_score(y, predicted),
        "precision": precision_score(y, predicted, zero_division=0),
    }
    metrics = [MetricValue(name=name, value=values[name], version=1, examples=360) for name in values]
    categories = [
        CategoryCount(values=["no"], count=940, includes_missing=True),
        CategoryCount(values=["yes"], count=60),
    ]
    column = ColumnStatistics(name="y", learners=4, categories=categories)
    statistics = StatisticsDocument(learners=4, rows=1000, min_count=11, columns=[column])
    matrix = PartialConfusionMatrix(version=1, source="Learners", counts=[[None] * 2] * 2, classes=["no", "yes"])
    target = {"type": "Category", "values": ["no", "yes"]}
    baseline = trivial_baseline(run_with(target, statistics, partial_confusion_matrices=[matrix], metrics=metrics))
    expected = DummyClassifier().fit(y, y).score(y, y)
    assert ("no better" in baseline.verdict) == (values["accuracy"] <= expected)
    assert baseline.value == pytest.approx(expected if values["recall"] else 0.94)


@pytest.mark.parametrize("r2", [-0.1, 0.1])
def test_a_regression_is_no_better_than_the_mean_without_a_positive_r2(r2):
    values = {"rmse": 3, "r2": r2}
    metrics = [MetricValue(name=name, value=values[name], version=1, examples=200, pooled=True) for name in values]
    assert ("no better" in trivial_baseline(run_with({}, metrics=metrics)).verdict) == (r2 < 0)
