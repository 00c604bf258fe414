"""SklearnLearner against scikit-learn itself: alone it trains as an estimator does, and together as one on all data."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import numpy as np
import pytest
from scipy.sparse import csr_matrix
from sklearn.base import clone
from sklearn.cluster import KMeans, MiniBatchKMeans
from sklearn.datasets import load_digits
from sklearn.decomposition import PCA
from sklearn.ensemble import RandomForestClassifier
from sklearn.linear_model import Lasso, LogisticRegression, Perceptron, SGDClassifier, SGDOneClassSVM, SGDRegressor
from sklearn.naive_bayes import BernoulliNB, ComplementNB, GaussianNB, MultinomialNB
from sklearn.neural_network import MLPClassifier, MLPRegressor
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler

from metisfl_learner import LearnerContext, TaskCancelled, TrainingTask
from metisfl_learner.adapters.sklearn import SklearnLearner, load_model
from metisfl_learner.learner import Progress
from tests.unit.learner.adapters.sklearn_rounds import average, task

Context = Callable[..., LearnerContext]
X, Y = load_digits(return_X_y=True)
X = X / 16.0
DIGITS = range(10)


def epochs_of(task: TrainingTask, examples: int = len(X)) -> list[Any]:
    """The order of the examples in each epoch."""
    return np.split(np.concatenate(list(task.batches(examples))), task.epochs)


def assert_same(first: Mapping[str, Any], second: Mapping[str, Any], names: Sequence[str]) -> None:
    for name in names:
        assert first[name].tobytes() == np.asarray(second[name]).tobytes(), name


@pytest.mark.extended
@pytest.mark.parametrize(
    "estimator",
    [
        SGDClassifier(random_state=3),
        SGDClassifier(random_state=3, loss="log_loss", learning_rate="constant", eta0=0.1),
        Perceptron(random_state=3),
        SGDRegressor(random_state=3),
    ],
    ids=str,
)
def test_one_learner_trains_bit_for_bit_as_partial_fit_does(make_context: Context, estimator: Any) -> None:
    classes = None if isinstance(estimator, SGDRegressor) else DIGITS
    learner = SklearnLearner(make_context(), estimator, (X, Y), (X, Y), classes=classes)
    weights = learner.initial_weights()
    alone = clone(estimator)
    for number in (1, 2):
        weights = learner.train(weights, task(number)).weights
        for epoch in epochs_of(task(number)):
            alone.partial_fit(X[epoch], Y[epoch], **({} if classes is None else {"classes": DIGITS}))
    assert_same(weights, vars(alone), ["coef_", "intercept_"])
    assert weights["t_"] == alone.t_ == 1 + 4 * len(X)


@pytest.mark.extended
def test_neural_network_starts_from_its_own_random_weights(make_context: Context) -> None:
    network = MLPClassifier((16,), random_state=3, shuffle=False)
    learner = SklearnLearner(make_context(), network, (X, Y), (X, Y), classes=DIGITS)
    trained = learner.train(learner.initial_weights(), task()).weights
    for batch in task().batches(len(X)):
        network.partial_fit(X[batch], Y[batch], classes=DIGITS)
    for layer in range(2):
        assert trained[f"coefs_.{layer}"].tobytes() == network.coefs_[layer].tobytes()
        assert trained[f"intercepts_.{layer}"].tobytes() == network.intercepts_[layer].tobytes()


@pytest.mark.filterwarnings("ignore::sklearn.exceptions.ConvergenceWarning")
def test_logistic_regression_takes_an_iteration_for_an_epoch_or_a_step(make_context: Context) -> None:
    learner = SklearnLearner(make_context(), LogisticRegression(), (X, Y), (X, Y), classes=DIGITS)
    start = learner.initial_weights()
    for asked, iterations in (({"epochs": 7}, 7), ({"steps": 4}, 4)):
        result = learner.train(start, task(**asked))
        assert_same(result.weights, vars(LogisticRegression(max_iter=iterations).fit(X, Y)), ["coef_", "intercept_"])
        assert result.batches == iterations


def unlike_learners(context: LearnerContext, estimator: Any) -> list[SklearnLearner]:
    """Few of them have the same digits, or as many."""
    shares = np.split(np.argsort(Y, kind="stable"), [300, 500, 1400])
    return [SklearnLearner(context, estimator, (X[s], Y[s]), (X, Y), classes=DIGITS) for s in shares]


@pytest.mark.parametrize("kind", [MultinomialNB, ComplementNB, BernoulliNB])
def test_counts_of_unlike_learners_are_those_of_all_their_examples(make_context: Context, kind: Any) -> None:
    learners = unlike_learners(make_context(), kind())
    weights = average([learner.train(learners[0].initial_weights(), task()) for learner in learners])
    # The data of each learner count as 300 examples, those of the first; so does the smoothing.
    together = kind(alpha=len(X) / 300).fit(X, Y)
    model = load_model(kind(), weights, X[:3], classes=DIGITS)
    assert model.feature_log_prob_ == pytest.approx(together.feature_log_prob_, abs=1e-4)
    assert model.class_log_prior_ == pytest.approx(together.class_log_prior_, abs=1e-4)


def test_means_and_variances_of_unlike_learners_are_those_of_all_their_examples(make_context: Context) -> None:
    learners = unlike_learners(make_context(), GaussianNB())
    weights = average([learner.train(learners[0].initial_weights(), task()) for learner in learners])
    together = GaussianNB().fit(X, Y)
    model = load_model(GaussianNB(), weights, X[:3], classes=DIGITS)
    for name in ("theta_", "var_", "class_prior_"):
        assert getattr(model, name) == pytest.approx(getattr(together, name), abs=1e-5)
    assert model.score(X, Y) == pytest.approx(together.score(X, Y), abs=0.01)


def test_clusters_are_averaged_by_the_examples_in_them(make_context: Context) -> None:
    """Two learners, each of which has the examples of one cluster only."""
    random = np.random.default_rng(0)
    left, right = random.normal(-5, 1, (60, 2)), random.normal(5, 1, (200, 2))
    start = MiniBatchKMeans(2, init=np.array([[-4.0, -4.0], [4.0, 4.0]]), n_init=1, reassignment_ratio=0)
    learners = [SklearnLearner(make_context(), start, (x, None), (x, None)) for x in (left, right)]
    weights = average([learner.train(learners[0].initial_weights(), task(epochs=1)) for learner in learners])
    centres = load_model(start, weights, left).cluster_centers_
    assert centres == pytest.approx(np.array([left.mean(axis=0), right.mean(axis=0)]), abs=1e-4)
    assert learners[0].evaluate(weights).metrics["loss"] == pytest.approx(left.var(axis=0).sum(), rel=1e-3)


@pytest.mark.parametrize("estimator", [SGDClassifier(), LogisticRegression(), MLPClassifier((8,))], ids=str)
def test_learner_may_lack_classes(make_context: Context, estimator: Any) -> None:
    some = Y < 4
    learner = SklearnLearner(make_context(), estimator, (X[some], Y[some]), (X, Y), classes=DIGITS)
    start = learner.initial_weights()
    result = learner.train(start, task(epochs=20))
    assert {name: array.shape for name, array in result.weights.items()} == {n: a.shape for n, a in start.items()}
    assert 0.2 < learner.evaluate(result.weights).metrics["accuracy"] < 0.45


def test_scalers_of_version_0_are_used_by_all_and_travel_with_the_model(make_context: Context) -> None:
    pipeline = make_pipeline(StandardScaler(), SGDClassifier(random_state=0))
    first = SklearnLearner(make_context(), pipeline, (X[:900], Y[:900]), (X, Y), classes=DIGITS)
    second = SklearnLearner(make_context(), pipeline, (5 * X[900:], Y[900:]), (X, Y), classes=DIGITS)
    start = first.initial_weights()
    weights = second.train(start, task()).weights
    scaler = StandardScaler().fit(X[:900])
    assert_same(
        weights, {f"standardscaler.{n}": getattr(scaler, n) for n in ("mean_", "scale_")}, ["standardscaler.mean_"]
    )
    assert "standardscaler.scale_" in second.not_trainable
    alone = SGDClassifier(random_state=0)
    for epoch in epochs_of(task(), 897):
        alone.partial_fit(scaler.transform(5 * X[900:])[epoch], Y[900:][epoch], classes=DIGITS)
    assert weights["sgdclassifier.coef_"].tobytes() == alone.coef_.tobytes()
    model = load_model(pipeline, weights, X[:1], classes=DIGITS)
    assert np.array_equal(model.predict(X), alone.predict(scaler.transform(X)))
    assert second.evaluate(weights).metrics["accuracy"] == pytest.approx(np.mean(model.predict(X) == Y))


@pytest.mark.parametrize("dtype", [np.float32, np.float64])
def test_dtype_is_that_of_the_examples(make_context: Context, dtype: Any) -> None:
    x = X.astype(dtype)
    learner = SklearnLearner(make_context(), SGDClassifier(), (x, Y), (x, Y), classes=DIGITS)
    start = learner.initial_weights()
    assert start["coef_"].dtype == learner.train(start, task()).weights["coef_"].dtype == dtype


def test_sparse_inputs_and_text_labels(make_context: Context) -> None:
    names = np.array(["zero", "one", "two", "three", "four", "five", "six", "seven", "eight", "nine"])
    data = csr_matrix(X), names[Y]
    learner = SklearnLearner(make_context(), SGDClassifier(loss="log_loss"), data, data, classes=names)
    weights = learner.train(learner.initial_weights(), task()).weights
    assert learner.evaluate(weights).metrics["accuracy"] > 0.9


def test_regression_is_measured_by_its_squared_error(make_context: Context) -> None:
    y = X @ np.arange(64.0)
    for estimator in (MLPRegressor(hidden_layer_sizes=(8,), random_state=0), Lasso(alpha=0.01)):
        learner = SklearnLearner(make_context(), estimator, (X, y), (X, y))
        start = learner.initial_weights()
        losses = [learner.evaluate(w).metrics["loss"] for w in (start, learner.train(start, task(epochs=20)).weights)]
        assert losses[1] < losses[0] / 2


def test_cancelled_task_ends(make_context: Context) -> None:
    for estimator in (SGDClassifier(), LogisticRegression(), GaussianNB()):
        learner = SklearnLearner(make_context(), estimator, (X, Y), (X, Y), classes=DIGITS)
        progress = Progress()
        progress.cancel()
        with pytest.raises(TaskCancelled):
            learner.train(learner.initial_weights(), task(progress=progress))


@pytest.mark.parametrize(
    ("estimator", "changes", "message"),
    [
        (SGDClassifier(), {"classes": None}, "name the classes of the whole federation"),
        (SGDClassifier(), {"classes": range(9)}, r"examples of class 9, which classes does not name"),
        (SGDClassifier(), {"train": (X, Y[:5])}, "train has 1797 inputs and 5 targets"),
        (SGDClassifier(), {"train": (X[:0], Y[:0])}, "there are no training examples"),
        (SGDClassifier(average=True), {}, "set average=False"),
        (RandomForestClassifier(), {}, "RandomForestClassifier cannot be trained in a federation"),
        (KMeans(2), {}, "KMeans cannot be trained in a federation"),
        (make_pipeline(PCA(5), SGDClassifier()), {}, "step 'pca' of the pipeline, PCA, would learn something else"),
    ],
    ids=str,
)
def test_what_cannot_be_trained_is_refused(make_context: Context, estimator: Any, changes: Any, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        SklearnLearner(
            make_context(), **{"estimator": estimator, "train": (X, Y), "test": (X, Y), "classes": DIGITS, **changes}
        )


def test_fitted_transformers_are_used_as_they_are(make_context: Context) -> None:
    pca = PCA(20, random_state=0).fit(X)
    learner = SklearnLearner(make_context(), make_pipeline(pca, SGDClassifier()), (X, Y), (X, Y), classes=DIGITS)
    weights = learner.train(learner.initial_weights(), task()).weights
    assert weights["sgdclassifier.coef_"].shape == (10, 20)
    assert learner.evaluate(weights).metrics["accuracy"] > 0.9


def test_metrics_of_other_estimators_are_for_subclasses(make_context: Context) -> None:
    learner = SklearnLearner(make_context(), SGDOneClassSVM(), (X, None), (X, None))
    weights = learner.train(learner.initial_weights(), task()).weights
    with pytest.raises(NotImplementedError, match=r"no metrics for SGDOneClassSVM: override measure\(\)"):
        learner.evaluate(weights)
