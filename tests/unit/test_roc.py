"""The AUC and the ROC curve from the histograms of several sites, against scikit-learn on all examples."""

import numpy as np
import pytest
from sklearn.datasets import make_classification
from sklearn.linear_model import SGDClassifier
from sklearn.metrics import roc_auc_score, roc_curve

from metisfl import logs
from metisfl.metrics import roc
from metisfl.metrics.pooled import total_of, values_of
from metisfl_learner import LearnerContext, PartitionPlace, TrainingTask
from metisfl_learner.adapters.sklearn import SklearnLearner, load_model
from metisfl_learner.pooling import PooledMetrics


def sums(add, targets, scores):
    pooled = PooledMetrics(["auc"])
    add(pooled, targets, scores)
    return pooled.sums["auc"]


@pytest.mark.parametrize(("shift", "spread"), [(0, 1), (-4.5, 0.15), (0, 0.1), (0, 10), (0, 1000)])
def test_sites_of_different_risk_give_the_auc_and_the_curve_of_all(shift, spread):
    chance = np.random.default_rng(0)
    risks = chance.normal([[-12], [-1.5], [0], [1.5]], 1, (4, 2000))
    labels, logits = chance.random(risks.shape) < 1 / (1 + np.exp(-risks)), shift + spread * risks
    parts = [sums(PooledMetrics.add_logits, *site) for site in zip(labels, logits, strict=True)]
    assert values_of({"auc": parts[0]}) == {}, "the first site has only one class"
    total = total_of("auc", parts)
    assert values_of({"auc": total})["auc"] == pytest.approx(roc_auc_score(labels.ravel(), logits.ravel()), abs=1e-3)
    false, true, _ = roc_curve(labels.ravel(), logits.ravel())
    np.testing.assert_allclose(roc.curve(total)[1:], np.interp(np.linspace(0, 1, 101), false, true)[1:], atol=0.02)


def test_probabilities_may_be_zero_or_one_and_nothing_beyond():
    found = sums(PooledMetrics.add_probabilities, [0, 1, 0, 1], [0, 0.3, 0.6, 1])
    assert roc.area(found) == 0.75
    with pytest.raises(ValueError, match="use add_logits"):
        sums(PooledMetrics.add_probabilities, [0], [2.0])


def test_scores_that_are_nan_give_no_value_and_too_many_classes_are_refused():
    assert values_of({"auc": sums(PooledMetrics.add_logits, [0, 1], [0, np.nan])}) == {}
    with pytest.raises(ValueError, match="at most 8 classes"):
        sums(PooledMetrics.add_logits, np.eye(9), np.eye(9))


@pytest.mark.parametrize(("classes", "loss"), [(2, "log_loss"), (3, "log_loss"), (2, "hinge")])
def test_sklearn_learner_pools_the_auc(classes, loss):
    x, y = make_classification(600, n_informative=5, n_classes=classes, flip_y=0.2, random_state=0)
    context = LearnerContext("a-0", "f", {}, PartitionPlace(0, 1), None, logs.logger("test"))
    estimator = SGDClassifier(loss, alpha=0.1 if classes == 3 else 1e-4, random_state=0)
    learner = SklearnLearner(context, estimator, (x, y), (x, y), range(classes), pooled_metrics=["auc"])
    weights = learner.train(learner.initial_weights(), TrainingTask(1, 1, 600, 0.01, 0)).weights
    fitted = load_model(estimator, weights, x, range(classes))
    scores = fitted.predict_proba(x) if classes == 3 else fitted.decision_function(x)
    expected = roc_auc_score(y, scores, multi_class="ovr")
    assert values_of(learner.evaluate(weights).sums)["auc"] == pytest.approx(expected, abs=1e-3)
