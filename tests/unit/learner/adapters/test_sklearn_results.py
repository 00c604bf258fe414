"""Exports and pooled metrics of SklearnLearner."""

import joblib
import numpy as np
import pandas as pd
import pytest
from sklearn.linear_model import SGDClassifier, SGDRegressor
from sklearn.metrics import f1_score, r2_score
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import FunctionTransformer, StandardScaler

from metisfl.metrics.pooled import values_of
from metisfl_learner import TrainingTask
from metisfl_learner.adapters.sklearn import SklearnLearner

RANDOM = np.random.default_rng(0)
X = pd.DataFrame(RANDOM.normal(5, 3, (120, 2)), columns=["age", "dose"])
VALUES = (X.age - X.dose + RANDOM.normal(0, 3, 120)).to_numpy()


@pytest.mark.parametrize(
    ("kind", "y", "name", "oracle"),
    [
        (SGDClassifier, np.where(VALUES > 2, "yes", "no"), "f1", lambda *both: f1_score(*both, pos_label="yes")),
        (SGDClassifier, 10 * np.digitize(VALUES, [-2, 2]), "f1", lambda *both: f1_score(*both, average="macro")),
        (SGDRegressor, VALUES, "r2", r2_score),
    ],
)
def test_another_site_exports_the_estimator_that_was_measured(make_context, tmp_path, kind, y, name, oracle):
    def site(rows):
        pipeline, classes = make_pipeline(StandardScaler(), kind()), set(y) if kind is SGDClassifier else None
        return SklearnLearner(make_context(), pipeline, (X[rows], y[rows]), (X, y), classes, pooled_metrics=[name])

    trainer = site(slice(60))
    weights = trainer.train(trainer.initial_weights(), TrainingTask(1, 3, 10, 0.1, seed=0)).weights
    site(slice(60, None)).export_model(weights, tmp_path)
    exported = joblib.load(tmp_path / "model.joblib")
    np.testing.assert_allclose(exported[0].mean_, X[:60].mean())
    assert values_of(trainer.evaluate(weights).sums) == {name: pytest.approx(oracle(y, exported.predict(X)))}


class Doubling(FunctionTransformer):
    """Its factor is lost when it is written to a file."""

    def transform(self, x):
        return np.asarray(x) * getattr(self, "factor", 2)

    def __deepcopy__(self, memo):
        return self

    def __setstate__(self, state):
        super().__setstate__(state | {"factor": 1})


def test_an_export_that_predicts_differently_after_loading_is_refused(make_context, tmp_path):
    data = X.to_numpy(), VALUES
    learner = SklearnLearner(make_context(), make_pipeline(Doubling(), SGDRegressor(eta0=1e-4)), data, data)
    weights = learner.train(learner.initial_weights(), TrainingTask(1, 3, 10, 0.1, seed=0)).weights
    with pytest.raises(ValueError, match="its outputs differ"):
        learner.export_model(weights, tmp_path)
