"""The number of events, from the sums of each pooled metric."""

from collections import Counter

import numpy as np
import pytest

from metisfl.metrics.events import events_of
from metisfl_learner.pooling import PooledMetrics


@pytest.mark.parametrize("name", ["auc", "confusion_matrix", "precision", "recall", "f1"])
@pytest.mark.parametrize("shares", [(0.97, 0.03), (0.03, 0.97), (1, 0), (0.5, 0.5), (0.02, 0.95, 0.03), [0.125] * 8])
def test_events_are_the_examples_outside_the_most_frequent_class(name, shares):
    random = np.random.default_rng(0)
    targets = random.choice(len(shares), 200, p=shares)
    pooled = PooledMetrics([name])
    logits = random.normal(size=(200, len(shares)))
    pooled.add_class_logits(targets, logits)
    pooled.add_classes(targets, logits.argmax(axis=1), len(shares))

    assert events_of(pooled.sums, 200) == 200 - max(Counter(targets).values())


def test_survival_times_count_their_events():
    assert events_of({"c_index": np.array([[90.0], [120.0], [7.0]])}, 200) == 7


def test_a_regression_has_no_events():
    pooled = PooledMetrics(["rmse", "r2"])
    pooled.add_values(np.arange(20.0), np.ones(20))
    assert events_of(pooled.sums, 20) is None
