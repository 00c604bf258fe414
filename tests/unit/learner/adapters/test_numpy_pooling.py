"""NumpyLearner's pooled metrics against scikit-learn."""

import numpy as np
import pytest
from scipy.special import expit, softmax
from sklearn.metrics import f1_score, log_loss, r2_score, roc_auc_score

from metisfl.metrics.pooled import values_of
from tests.support.constant_learner import Constant

RANDOM = np.random.default_rng(0)
LOGITS, CLASSES, LABELS = RANDOM.normal(size=(40, 3)), RANDOM.integers(3, size=40), RANDOM.integers(2, size=(40, 3))


@pytest.fixture
def pooled(make_context):
    def evaluate(name, outputs, targets):
        data = outputs, targets
        learner = Constant(make_context(), {}, data, data, pooled_metrics=[name], predict=lambda _, inputs: inputs)
        return values_of(learner.evaluate({}).sums)[name]

    return evaluate


@pytest.mark.parametrize(
    ("name", "outputs", "targets", "expected"),
    [
        ("f1", LOGITS, CLASSES, f1_score(CLASSES, LOGITS.argmax(1), average="macro")),
        ("f1", LOGITS[:, :1] > 0, LABELS[:, 0], f1_score(LABELS[:, 0], LOGITS[:, 0] > 0)),
        ("f1", LOGITS > 0, LABELS, f1_score(LABELS, LOGITS > 0, average="macro")),
        ("auc", np.c_[np.zeros(40), np.arange(40) / 9], LABELS[:, 0], roc_auc_score(LABELS[:, 0], np.arange(40))),
        ("r2", LOGITS, LABELS, r2_score(LABELS, LOGITS)),
        ("perplexity", LOGITS, CLASSES, np.exp(log_loss(CLASSES, softmax(LOGITS, axis=1)))),
    ],
)
def test_pooled_metrics_equal_those_of_scikit_learn(pooled, name, outputs, targets, expected):
    assert pooled(name, outputs, targets) == pytest.approx(expected)


@pytest.mark.parametrize(
    ("name", "outputs", "targets", "message"),
    [
        ("f1", expit(LOGITS[:, 0]), LABELS[:, 0], "boolean decisions"),
        ("f1", LOGITS.reshape(10, 4, 3) > 0, LABELS.reshape(10, 4, 3), "reshape them"),
        ("perplexity", softmax(LOGITS, axis=1), CLASSES, "these outputs are probabilities"),
    ],
)
def test_outputs_that_could_be_misread_are_refused(pooled, name, outputs, targets, message):
    with pytest.raises(ValueError, match=message):
        pooled(name, outputs, targets)


def test_pooled_metrics_need_predict(make_context):
    with pytest.raises(ValueError, match="needs predict"):
        Constant(make_context(), {}, (LOGITS, CLASSES), (LOGITS, CLASSES), pooled_metrics=["f1"])
