"""Which round of a local baseline the coordinator shows, if a site does not send all of its metrics."""

import pytest

from metisfl.local_baseline import BaselineRound, Criterion
from metisfl.metrics.baseline_round import best_reported_round

BY_ACCURACY = Criterion("accuracy", maximise=True)
BOUNDS = {"accuracy_at_least": 0.95, "accuracy_at_most": 0.99}


@pytest.mark.parametrize(
    ("criterion", "metrics"),
    [
        (Criterion(), [{"loss": 0.3, "auc": 0.9}, {"loss": 0.2, "auc": 0.8}, {"loss": 0.4, "auc": 0.7}]),
        (Criterion(), [{"auc": 0.888}, {"auc": 0.891}, {"auc": 0.81}]),
        (Criterion(), [{"c_index": 0.6}, {"c_index": 0.7}, {"c_index": 0.5}]),
        (BY_ACCURACY, [{"accuracy": 0.9, "loss": 0.3}, BOUNDS | {"loss": 0.2}, {"accuracy": 0.8, "loss": 0.4}]),
        (BY_ACCURACY, [{"accuracy": 0.9, "auc": 0.8}, BOUNDS | {"auc": 0.9}, {"accuracy": 0.8, "auc": 0.7}]),
    ],
    ids=["loss", "no_loss", "survival", "bounds", "bounds_and_no_loss"],
)
def test_a_baseline_that_overfits_is_not_shown_at_its_last_round(criterion, metrics):
    rounds = [BaselineRound(number, each) for number, each in enumerate(metrics, 1)]
    assert best_reported_round(rounds, criterion) == rounds[1]
