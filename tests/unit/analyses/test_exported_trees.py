"""Exported trees predict what the sites have measured. `make earlier-xgboost` runs this with XGBoost 2.1 and 3.0."""

import numpy as np
import pytest
from sklearn import metrics

from tests.support.analyses_in_memory import run
from tests.unit.analyses.boosted_trees import TREES, examples, loaded, matrix

pytestmark = pytest.mark.extended


def exported(frame):
    result, test = run(frame, **TREES, trees=3), frame[frame.held_out]
    written = result.model["learner"]["learner_model_param"]["base_score"]
    assert sum(map(str.isdigit, written.partition("E")[0])) <= 9, "XGBoost before 3.1 reads no more digits"
    return result.metrics, test.y, loaded(result).predict(matrix(test)).astype(float)


@pytest.mark.parametrize("unit", [1, -1, 1e-4, 1e9])
def test_numbers_of_any_size_are_predicted(unit):
    frame = examples("Gaussian", 600)
    measured, actual, predicted = exported(frame.assign(y=frame.y * unit, a=frame.a * unit))
    assert measured["rmse"] == pytest.approx(metrics.root_mean_squared_error(actual, predicted), rel=1e-5)
    assert measured["mae"] == pytest.approx(metrics.mean_absolute_error(actual, predicted), rel=1e-5)


@pytest.mark.parametrize("share", [0.07, 0.44, 0.9])
def test_risks_are_predicted(share):
    frame = examples("Gaussian", 600)
    measured, actual, predicted = exported(frame.assign(y=1.0 * (frame.y > np.quantile(frame.y, 1 - share))))
    assert measured["log_loss"] == pytest.approx(metrics.log_loss(actual, predicted), rel=1e-5)
