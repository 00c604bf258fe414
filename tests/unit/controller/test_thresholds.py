"""The metrics of thresholds, which come from histograms, against those of the single examples."""

import numpy as np
import pytest

from metisfl.metrics.roc import histograms_of
from metisfl_controller.state.roc_curves import threshold_metrics


def test_thresholds_with_enough_examples_have_the_metrics_of_their_predictions():
    random = np.random.default_rng(0)
    logits = random.normal(-3, 1, 20_000)
    risks = 1 / (1 + np.exp(-logits))
    ill = random.random(len(risks)) < risks
    rows = list(threshold_metrics(histograms_of(ill.astype(np.int64), logits), min_count=100))
    assert [row.threshold for row in rows] == [0.01, 0.02, 0.05, 0.1, 0.2, 0.3]
    for row in rows:
        found = risks >= row.threshold
        expected = (found[ill].mean(), ill[found].mean(), 1 - found[~ill].mean())
        assert (row.recall, row.precision, row.specificity) == pytest.approx(expected, abs=0.015)
