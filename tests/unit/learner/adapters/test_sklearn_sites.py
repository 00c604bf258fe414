"""SklearnLearner at sites that differ: the central result or a warning, input names, and what version 0 discloses."""

import numpy as np
import pandas as pd
import pytest
from scipy.sparse import csr_matrix
from sklearn.base import clone
from sklearn.cluster import MiniBatchKMeans
from sklearn.compose import make_column_transformer
from sklearn.datasets import load_breast_cancer, load_wine, make_blobs
from sklearn.feature_extraction.text import CountVectorizer
from sklearn.linear_model import Lasso, LogisticRegression, MultiTaskLasso, SGDClassifier, SGDRegressor
from sklearn.naive_bayes import BernoulliNB, CategoricalNB, GaussianNB, MultinomialNB
from sklearn.neural_network import MLPClassifier, MLPRegressor
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import (
    FunctionTransformer,
    MaxAbsScaler,
    MinMaxScaler,
    OneHotEncoder,
    RobustScaler,
    StandardScaler,
)

from metisfl.wire.input_names import InputNames
from metisfl.wire.model_files import Model
from metisfl_learner import LearnerContext
from metisfl_learner.adapters.sklearn import SklearnLearner, load_model
from metisfl_learner.checks.ignored_settings import DEFAULT_LEARNING_RATE
from tests.support.faults import stops
from tests.unit.learner.adapters.sklearn_rounds import average, task

pytestmark = pytest.mark.extended

NOISE = np.random.default_rng(0).normal(size=(600, 3))
HALVES = np.arange(600) % 2
TABLE = pd.DataFrame(NOISE, columns=["age", "weight", "height"])
LABELS = (NOISE[:, 0] > 0).astype(int)


@pytest.fixture
def reasons(monkeypatch):
    """The reasons of all warnings of learners."""
    found = set()
    monkeypatch.setattr(LearnerContext, "warn", lambda _, reason, message, private="": found.add(reason))
    return found


@pytest.fixture
def site(make_context):
    return lambda model, x, y=None, classes=None: SklearnLearner(make_context(), model, (x, y), (x, y), classes)


@pytest.fixture
def federated(site):
    def train(model, x, y, sites, classes=None, rounds=20):
        learners = [site(model, x[sites == i], y[sites == i], classes) for i in np.unique(sites)]
        weights = learners[0].initial_weights()
        for number in range(1, rounds + 1):
            training = task(number, epochs=1, learning_rate=DEFAULT_LEARNING_RATE)
            weights = average([learner.train(weights, training) for learner in learners])
        return load_model(model, weights, x, classes)

    return train


def test_balanced_weights_with_missing_classes(federated, reasons):
    x, y = load_wine(return_X_y=True)
    model = make_pipeline(StandardScaler(), LogisticRegression(class_weight="balanced"))
    federated(model, x, y, np.arange(len(y)) % 3, range(3), rounds=1)
    assert not reasons
    trained = federated(model, x, y, (y + 1 + np.arange(len(y)) % 2) % 3, range(3))
    assert trained.score(x, y) > clone(model).fit(x, y).score(x, y) - 0.03
    assert reasons == {"ClassesBalancedLocally"}


@pytest.mark.filterwarnings("ignore:The solver 'liblinear' was deprecated")
def test_liblinear_stops_unless_the_mean_of_finished_models_is_accepted(federated, reasons, monkeypatch):
    x, y = load_breast_cancer(return_X_y=True)
    sites, model = np.arange(len(y)) % 2, LogisticRegression(solver="liblinear")
    alone = [clone(model).fit(x[sites == i], y[sites == i]).coef_ for i in (0, 1)]
    with stops("GlobalModelIgnored", "liblinear"):
        federated(model, x, y, sites, [0, 1], rounds=2)
    monkeypatch.setattr(LearnerContext, "stop_unless_accepted", LearnerContext.warn)
    trained = federated(model, x, y, sites, [0, 1], rounds=2)
    assert trained.coef_ == pytest.approx(np.average(alone, axis=0, weights=np.bincount(sites)))
    assert reasons == {"GlobalModelIgnored"}


@pytest.mark.parametrize("form", [np.asarray, csr_matrix])
@pytest.mark.parametrize("constant", [None, 0, 1], ids=["similar sites", "zero at one site", "one at one site"])
def test_lasso_gives_the_central_result(federated, constant, form, reasons):
    x = NOISE + 1
    if constant is not None:
        x[HALVES == 1, 0] = constant
    y = x @ [4, 1, 0] + 2
    trained, central = federated(Lasso(0.01), form(x), y, HALVES), Lasso(0.01).fit(x, y)
    assert [*trained.coef_, trained.intercept_] == pytest.approx([*central.coef_, central.intercept_], abs=0.03)
    assert constant is not None or not reasons


def test_lasso_warns_of_a_column_that_only_varies_between_sites(federated, reasons):
    x = np.c_[HALVES, NOISE[:, 0]]
    federated(Lasso(0.01), x, x @ [4, 1], HALVES, rounds=2)
    assert reasons == {"SiteDifferencesIgnored"}


@pytest.mark.parametrize("scaler", [StandardScaler, RobustScaler, MinMaxScaler, MaxAbsScaler])
def test_a_scaler_that_does_not_fit_a_site_gets_a_warning(federated, reasons, scaler):
    model = make_pipeline(scaler(), LogisticRegression())
    federated(model, NOISE * (1 + HALVES[:, None]), LABELS, HALVES, [0, 1], rounds=1)
    assert not reasons
    federated(model, NOISE + np.outer(HALVES, [0, 200, 0]), LABELS, HALVES, [0, 1], rounds=1)
    assert reasons == {"ScalerDoesNotFit"}


def test_a_scaler_that_works_in_place_leaves_the_examples_unchanged(federated):
    x = NOISE * 5 + 3
    found, expected = (
        federated(make_pipeline(StandardScaler(copy=copy), Lasso(0.01)), x.copy(), x[:, 0], HALVES, rounds=2)[-1].coef_
        for copy in (False, True)
    )
    assert np.array_equal(found, expected)


# ---- version 0


@pytest.mark.parametrize(
    "model",
    [GaussianNB(), MultinomialNB(), BernoulliNB(), CategoricalNB(min_categories=9), MLPClassifier(random_state=0)],
    ids=str,
)
def test_version_0_does_not_depend_on_the_examples(site, model):
    first, second = (
        site(model, np.abs(NOISE[part] * 2).round(), LABELS[part], [0, 1]) for part in (HALVES == 0, HALVES == 1)
    )
    np.testing.assert_equal(first.initial_weights(), second.initial_weights())


@pytest.mark.parametrize("form", [np.asarray, csr_matrix])
@pytest.mark.parametrize("clusters", [4, 150])
def test_no_first_centre_is_a_row(site, clusters, form):
    x = np.r_[NOISE[:200], [[400, -20, 310]]]
    weights = site(MiniBatchKMeans(clusters, random_state=0), form(x)).initial_weights()
    centres = weights["cluster_centers_"] / weights["_counts"][:, None]
    assert np.abs(centres[:, None] - x).max(axis=2).min() > 1e-3
    assert len(np.unique(centres, axis=0)) == clusters


@pytest.mark.parametrize(("rows", "is_shown"), [(10, False), (11, True)])
def test_no_first_centre_is_the_mean_of_fewer_rows_than_a_sites_floor(site, rows, is_shown):
    apart = NOISE[200 : 200 + rows] + 100
    weights = site(MiniBatchKMeans(2, random_state=0), np.r_[NOISE[:200], apart]).initial_weights()
    centres = weights["cluster_centers_"] / weights["_counts"][:, None]
    assert (np.abs(centres - apart.mean(axis=0)).max(axis=1).min() < 0.01) == is_shown


def test_first_centres_lead_to_the_central_clusters(federated):
    x, _ = make_blobs(600, centers=4, cluster_std=0.3, random_state=0)
    model = MiniBatchKMeans(4, random_state=0)
    trained = federated(model, x, np.zeros(600), HALVES, rounds=2)
    assert trained.score(x) == pytest.approx(clone(model).fit(x).score(x), rel=0.02)


@pytest.mark.parametrize("scaler", [MinMaxScaler(), MaxAbsScaler()], ids=str)
def test_bounds_of_scalers_are_not_values_of_rows(site, scaler):
    table, model = TABLE.astype(np.float32), make_pipeline(scaler, SGDRegressor())
    weights = site(model, table, LABELS).initial_weights()
    assert not any(np.isin(np.abs(array), np.abs(table)).any() for array in weights.values())
    scaled = load_model(model, weights, table)[0].transform(table)
    assert scaled.dtype == np.float32
    assert 0.75 < np.abs(scaled).max() <= 1


@pytest.mark.parametrize(
    ("model", "allowed"),
    [
        (make_pipeline(StandardScaler(), SGDRegressor()), False),
        (MiniBatchKMeans(2), False),
        (make_pipeline(StandardScaler().fit(NOISE), SGDRegressor()), True),
        (MiniBatchKMeans(2, init=np.eye(2, 3), n_init=1), True),
    ],
)
def test_a_site_with_few_rows_does_not_send_their_statistics(site, model, allowed):
    assert site(model, NOISE[:10], LABELS[:10]).has_untrained_weights == allowed
    assert site(model, NOISE[:11], LABELS[:11]).has_untrained_weights


# ---- input names


def differences(first, second):
    return InputNames.of(first.input_names).difference(InputNames.of(second.input_names))


def published(learner):
    model = Model(learner.train(learner.initial_weights(), task()).weights)
    model.input_names = InputNames.of(learner.input_names)
    return model


@pytest.mark.parametrize("model", [SGDClassifier(), make_pipeline(StandardScaler(), SGDClassifier())], ids=str)
def test_columns_and_classes_are_declared_and_checked_when_loading(site, model):
    learner, reordered = site(model, TABLE, LABELS, [1, 0]), TABLE[["weight", "age", "height"]]
    assert learner.input_names == {"columns": ["age", "weight", "height"], "classes": [0, 1]}
    weights = published(learner)
    with pytest.raises(ValueError, match="columns: another order, with 'weight' at index 0 instead of 'age'"):
        load_model(model, weights, reordered, [0, 1])
    with pytest.raises(ValueError, match="classes: missing '0' and unknown '2'"):
        load_model(model, weights, TABLE, [1, 2])
    for loaded in (load_model(model, each, TABLE, [0, 1]) for each in (weights, dict(weights))):
        assert loaded.score(TABLE, LABELS) > 0.9
        with pytest.raises(ValueError, match="same order"):
            loaded.predict(reordered)
    assert load_model(model, weights, NOISE, [0, 1]).score(NOISE, LABELS) > 0.9


def test_arrays_of_another_shape_are_not_broadcast_when_loading(site):
    weights = site(SGDClassifier(), NOISE, LABELS, [0, 1]).initial_weights()
    with pytest.raises(ValueError, match=r"'coef_' of the model has shape \(1, 3\), and the estimator needs \(3, 3\)"):
        load_model(SGDClassifier(), weights, NOISE, range(3))


def test_held_out_columns_are_matched_by_name(make_context):
    def learner(test):
        return SklearnLearner(make_context(), SGDClassifier(random_state=0), (TABLE, LABELS), (test, LABELS), [0, 1])

    weights = published(learner(TABLE))
    assert learner(TABLE.iloc[:, ::-1]).evaluate(weights) == learner(TABLE).evaluate(weights)
    with pytest.raises(ValueError, match="test has other columns than train: missing 'age' and unknown 'Age'"):
        learner(TABLE.rename(columns={"age": "Age"}))


@pytest.mark.parametrize(
    ("selection", "same"),
    [
        (make_column_transformer(("passthrough", ["age", "weight"])), True),
        (FunctionTransformer(lambda table: table[["age", "weight"]]), True),
        (make_column_transformer(("passthrough", [0, 1])), False),
        (make_column_transformer(("passthrough", ["age"]), remainder="passthrough"), False),
    ],
)
def test_the_order_of_columns_only_matters_if_they_are_selected_by_position(site, selection, same):
    first, second = (
        site(make_pipeline(clone(selection).fit(table), SGDRegressor()), table, LABELS)
        for table in (TABLE, TABLE.iloc[:, ::-1])
    )
    assert (not differences(first, second)) == same


@pytest.mark.parametrize(
    ("transformer", "form", "kind"),
    [
        (CountVectorizer(), list, "vocabulary"),
        (make_column_transformer((OneHotEncoder(), [0])), lambda words: pd.DataFrame({"word": words}), "categories"),
    ],
)
def test_transformers_that_were_fitted_on_other_words_differ(site, transformer, form, kind):
    first, second = (
        site(make_pipeline(clone(transformer).fit(x), SGDRegressor()), x, [0, 1])
        for x in (form(["cough", "fever"]), form(["fever", "rash"]))
    )
    assert differences(first, second) == [f"{kind}: some of the 2 entries differ"]
    assert "cough" not in InputNames.of(first.input_names).to_json()


# ---- targets


@pytest.mark.parametrize("model", [Lasso(0.01), MultiTaskLasso(0.01), MLPRegressor(random_state=0)], ids=str)
def test_a_regressor_with_several_targets_is_loaded(site, model):
    y = NOISE[:, :2] * 3
    learner = site(model, NOISE, y)
    weights = published(learner)
    error = np.mean((load_model(model, weights, NOISE).predict(NOISE) - y) ** 2)
    assert error == pytest.approx(learner.evaluate(weights).metrics["loss"])


def test_classes_that_are_floats_survive_averaging(site):
    learner = site(SGDClassifier(random_state=0), NOISE, LABELS + 1.0, [1.0, 2.0])
    weights = published(learner)
    assert learner.evaluate({**weights, "classes_": weights["classes_"] + 1e-15}).metrics["accuracy"] > 0.9


@pytest.mark.parametrize(
    ("model", "classes", "message"),
    [(SGDClassifier(), [0, 1], "only MLPClassifier"), (MLPClassifier(), [0, 1], r"classes=range\(3\)")],
)
def test_multiple_labels_are_refused_with_the_cause(site, model, classes, message):
    with pytest.raises(ValueError, match=message):
        site(model, NOISE, NOISE > 0, classes)
