"""With private metrics, the adapters hand over each held-out example's prediction, and need no change for that."""

from dataclasses import replace

import numpy as np
import pytest
import torch
from sklearn.linear_model import SGDClassifier, SGDRegressor
from sklearn.metrics import confusion_matrix
from torch.utils.data import DataLoader, TensorDataset

from metisfl.differential_privacy.integer_noise import SCALE
from metisfl_learner.adapters.sklearn import SklearnLearner
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.context.persons import PersonIds

X = np.random.default_rng(0).normal(size=(90, 3)).astype(np.float32)


@pytest.fixture
def context(make_context):
    return replace(make_context(), private_metrics=True)


def matrix_of(learner, weights, classes):
    sums = learner.evaluate(weights).sums
    assert list(sums) == ["predictions"]
    histogram = sums["predictions"].histogram(len(X))
    assert len(histogram) == (32 if classes == 2 else classes**2)
    return (np.reshape(histogram, (classes, classes, -1)).sum(axis=2) / SCALE).tolist()


@pytest.mark.parametrize("classes", [2, 10])
def test_torch(context, classes):
    model, y = torch.nn.Linear(3, classes), np.arange(len(X)) % classes
    learner = TorchLearner(context, model, train=(X, y), test=(X, y), pooled_metrics=["f1"])
    expected = confusion_matrix(y, model(torch.from_numpy(X)).argmax(dim=1))
    assert matrix_of(learner, learner.initial_weights(), classes) == expected.tolist()


@pytest.mark.parametrize("classes", [2, 3])
def test_sklearn(context, classes):
    y = np.digitize(X[:, 0], [0, 1][: classes - 1])
    learner = SklearnLearner(context, SGDClassifier(loss="log_loss"), (X, y), (X, y), classes=range(classes))
    weights = dict(learner.initial_weights())
    weights["coef_"] = np.random.default_rng(1).normal(size=weights["coef_"].shape).astype(weights["coef_"].dtype)
    scores = X @ weights["coef_"].T + weights["intercept_"]
    expected = confusion_matrix(y, scores[:, 0] > 0 if classes == 2 else scores.argmax(axis=1))
    assert matrix_of(learner, weights, classes) == expected.tolist()


def test_a_regression_has_no_histogram(context):
    learner = SklearnLearner(context, SGDRegressor(), (X, X[:, 0]), (X, X[:, 0]))
    with pytest.raises(ValueError, match="must predict one class"):
        learner.evaluate(learner.initial_weights()).sums["predictions"].histogram(len(X))


def test_persons_need_held_out_examples_in_their_order(context):
    context = replace(context, person_ids=PersonIds(required=True))
    data = TensorDataset(torch.from_numpy(X), torch.arange(len(X)) % 2)
    TorchLearner(context, torch.nn.Linear(3, 2), train=data, test=DataLoader(data, 8))
    with pytest.raises(ValueError, match="must not shuffle"):
        TorchLearner(context, torch.nn.Linear(3, 2), train=data, test=DataLoader(data, 8, shuffle=True))
