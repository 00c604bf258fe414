"""DP-SGD of NumpyLearner and of scikit-learn's linear models, against float64 and scikit-learn's own solvers."""

from dataclasses import replace

import numpy as np
import pytest
from scipy import sparse
from sklearn import linear_model as lm
from sklearn.base import clone, is_classifier
from sklearn.decomposition import PCA
from sklearn.naive_bayes import GaussianNB
from sklearn.neural_network import MLPClassifier
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import Normalizer, PolynomialFeatures, StandardScaler

from metisfl_learner import TrainingTask
from metisfl_learner.adapters.numpy import NumpyLearner
from metisfl_learner.adapters.sklearn import SklearnLearner
from metisfl_learner.private_training import PrivateTraining
from tests.support.persons import check_persons, clipped_sum, step_sum
from tests.support.private_training import check_clipping, check_noise

RANDOM = np.random.default_rng(0)
X = RANDOM.normal(size=(60, 4))
VALUES = X @ [1, -2, 0, 0.5] + 1 + RANDOM.normal(size=60)
TARGETS = {"two": (VALUES > 1).astype(int), "three": np.digitize(VALUES, [0, 2]), "values": VALUES}
TARGETS["positive"] = np.exp(VALUES / 4)


@pytest.fixture
def context(make_context):
    return replace(make_context(), private_training=True)


class Linear(NumpyLearner):
    def __init__(self, context, x, gradient=lambda weights, x: {"w": x.mean(axis=0)}, **more):
        super().__init__(context, {"w": np.zeros(x.shape[1], x.dtype), **more}, (x, x), (x[:0], x[:0]))
        self._of = gradient

    def gradient(self, weights, inputs, targets):
        return self._of(weights, inputs)

    def measure(self, weights, inputs, targets):
        return {}


def test_numpy_clips_each_example_or_person_and_adds_noise(context):
    check_clipping(lambda x: Linear(context, x), np.float32)
    check_noise(Linear(context, RANDOM.normal(size=(5, 2000))))
    check_persons(lambda x: Linear(context, x))


def test_a_tensor_without_a_gradient_gets_noise_too(context):
    assert step_sum(Linear(context, X, unused=np.zeros(2000)), None, noise=3)[4:].std() == pytest.approx(3, rel=0.15)


def test_numpy_refuses_what_the_noise_would_not_cover(context):
    def writes(weights, x):
        weights["w"][0] = x.sum()

    Linear(context, X).check_one_batch()
    Linear(context, X, lambda weights, x: {"w": x.mean(axis=0) * RANDOM.random()}).check_one_batch()
    with pytest.raises(ValueError, match="compares the examples of a batch"):
        Linear(context, X, lambda weights, x: {"w": x.var(axis=0) + weights["w"]}).check_one_batch()
    with pytest.raises(ValueError, match="read-only"):
        Linear(context, X, writes).check_one_batch()
    frozen = Linear(context, X)
    frozen.not_trainable = ["w"]
    with pytest.raises(ValueError, match="'w', which is not trainable"):
        frozen.check_one_batch()


def learner_of(context, estimator, y, x=X):
    return SklearnLearner(context, estimator, (x, y), (x, y), np.unique(y) if is_classifier(estimator) else None)


def descended(learner, steps, rate, start=None):
    """Without clipping and noise."""
    privacy = PrivateTraining(learner.train_examples, 1, steps, 1e9, 0)
    task = TrainingTask(round=1, epochs=steps, batch_size=1000, learning_rate=rate, seed=1, privacy=privacy)
    return learner.train(start or learner.initial_weights(), task).weights


@pytest.mark.extended
@pytest.mark.parametrize(
    ("estimator", "targets"),
    [
        (lm.LogisticRegression(alpha=10), "two"),
        (lm.LogisticRegression(alpha=10, fit_intercept=False), "three"),
        (lm.LogisticRegression(alpha=10, class_weight={0: 2}), "three"),
        (lm.LogisticRegression(alpha=10, l1_ratio=0.5, solver="saga"), "two"),
        pytest.param(
            lm.LogisticRegression(C=0.1), "two", marks=pytest.mark.filterwarnings("ignore:'C' was deprecated")
        ),
        (lm.Lasso(alpha=0.3), "values"),
        (lm.ElasticNet(alpha=0.3, positive=True), "values"),
        (lm.PoissonRegressor(alpha=0.3), "positive"),
        (lm.GammaRegressor(alpha=0.3), "positive"),
    ],
    ids=str,
)
def test_without_noise_the_steps_reach_the_optimum_of_scikit_learn(context, estimator, targets):
    y = TARGETS[targets]
    expected = clone(estimator).set_params(tol=1e-10, max_iter=10_000).fit(X, y)
    found = descended(learner_of(context, estimator, y), 500, 0.4)
    assert found["coef_"] == pytest.approx(expected.coef_, abs=1e-3)
    assert found["intercept_"] == pytest.approx(expected.intercept_, abs=1e-3)


SGD = {"penalty": None, "learning_rate": "constant", "eta0": 0.1}


@pytest.mark.extended
@pytest.mark.parametrize(
    ("estimator", "targets"),
    [
        *(
            (lm.SGDClassifier(loss=loss, class_weight={0: 3, 1: 0.5}, **SGD), targets)
            for loss in lm.SGDClassifier.loss_functions
            for targets in ("two", "three")
        ),
        *((lm.SGDRegressor(loss=loss, epsilon=0.5, **SGD), "values") for loss in lm.SGDRegressor.loss_functions),
        (lm.Perceptron(eta0=0.1), "two"),
    ],
    ids=lambda each: getattr(each, "loss", str(each)),
)
def test_the_step_of_one_row_is_that_of_scikit_learn(context, estimator, targets):
    y, random = TARGETS[targets], np.random.default_rng(1)
    classes = np.unique(y) if is_classifier(estimator) else None
    for row in range(4):
        one = X[row : row + 1], y[row : row + 1]
        learner = SklearnLearner(context, estimator, one, one, classes)
        start = {name: np.array(array) for name, array in learner.initial_weights().items()}
        start["coef_"][...] = random.normal(size=start["coef_"].shape)
        expected = learner.train(start, TrainingTask(round=1, epochs=1, batch_size=1, learning_rate=9, seed=1)).weights
        found = descended(learner, 1, 0.1, start)
        for name in ("coef_", "intercept_"):
            assert found[name] == pytest.approx(expected[name], abs=1e-9)


@pytest.mark.parametrize("form", [np.asarray, sparse.csr_matrix])
@pytest.mark.parametrize("ids", [None, np.arange(60) % 23], ids=["examples", "persons"])
def test_the_clipped_sum_of_a_linear_model(context, form, ids):
    x, y = X * 10 ** RANDOM.uniform(-2, 2, (60, 1)), TARGETS["three"]
    errors = 1 / 3 - np.eye(3)[y]
    gradients = np.hstack([(errors[:, :, None] * x[:, None]).reshape(60, -1), errors])
    found = step_sum(learner_of(context, lm.LogisticRegression(alpha=0), y, form(x)), ids, clip=1.5)
    assert found == pytest.approx(clipped_sum(gradients, np.arange(60) if ids is None else ids, 1.5), abs=1e-12)


def test_a_linear_model_clips_rows_of_all_magnitudes_and_adds_noise(context):
    def linear(x):
        # The learner's first fit, which only allocates the weights, takes finite rows of an ordinary size.
        y = -np.ones(len(x))
        learner = learner_of(context, lm.SGDRegressor(penalty=None, fit_intercept=False), y, np.zeros(x.shape))
        learner._data["train"] = x, y
        return learner

    x = RANDOM.normal(size=(9, 2000)) * 10.0 ** np.arange(-40, 50, 10)[:, None]
    broken = np.full((2, 2000), [[np.nan], [np.inf]])
    for clip in (1e-24, 1, 1e18):
        found = step_sum(linear(np.concatenate([x, broken])), None, clip=clip)[:-1]
        assert found / clip == pytest.approx(clipped_sum(x, np.arange(9), clip) / clip, abs=1e-12)
    for ids in (None, np.arange(9) // 2):
        assert step_sum(linear(x), ids, clip=0.5, noise=3, rate=1e-12)[:-1].std() == pytest.approx(1.5, rel=0.15)
    without = step_sum(linear(x), np.arange(9))
    more = step_sum(linear(np.concatenate([x, np.full((50, 2000), 7.0)])), np.minimum(np.arange(59), 9))
    assert np.linalg.norm(more - without) == pytest.approx(1)


@pytest.mark.parametrize(
    ("estimator", "message"),
    [
        (MLPClassifier(), "MLPClassifier cannot be trained with differential privacy"),
        (GaussianNB(), "GaussianNB cannot be trained with differential privacy"),
        (lm.LogisticRegression(class_weight="balanced"), "counts the site's classes without noise"),
        (make_pipeline(StandardScaler(), lm.SGDClassifier()), "StandardScaler, is fitted to examples"),
        (make_pipeline(StandardScaler().fit(X), lm.SGDClassifier()), "StandardScaler, is fitted to examples"),
        (make_pipeline(PCA(2).fit(X), lm.SGDClassifier()), "PCA, is fitted to examples"),
    ],
    ids=lambda each: str(each)[:20],
)
def test_estimators_that_cannot_be_private_are_refused_by_name(context, estimator, message):
    with pytest.raises(ValueError, match=message):
        learner_of(context, estimator, TARGETS["two"])


def test_classes_must_be_declared_and_steps_that_learn_nothing_are_allowed(context):
    with pytest.raises(ValueError, match="name the classes"):
        SklearnLearner(context, lm.LogisticRegression(), (X, TARGETS["two"]), (X, TARGETS["two"]))
    pipeline = make_pipeline(PolynomialFeatures().fit(X), Normalizer(), lm.SGDClassifier())
    learner = learner_of(context, pipeline, TARGETS["two"])
    assert learner.evaluate(descended(learner, 50, 1)).metrics["accuracy"] > 0.8
