"""SklearnLearner with a scaler and a neural network, against calls of `partial_fit`."""

from dataclasses import replace

import numpy as np
import pytest
from scipy.special import logit
from sklearn.cluster import MiniBatchKMeans
from sklearn.linear_model import LogisticRegression, SGDClassifier
from sklearn.naive_bayes import GaussianNB
from sklearn.neural_network import MLPClassifier, MLPRegressor
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler

from metisfl import read_model
from metisfl_learner.adapters.sklearn import SklearnLearner, load_model
from metisfl_learner.private_training import PrivateTraining
from tests.conformance.overlap import check_overlap
from tests.conformance.problems import PROBLEMS, WITHOUT_TOKENS
from tests.conformance.rounds import LEARNING_RATE, context, federate, tasks
from tests.conformance.suite import Conformance

CLASSES = {"classification": range(3), "binary": [0.0, 1.0], "multi_label": range(3), "regression": None}


def pipeline(problem):
    """Without momentum, because the network's optimiser starts anew in each round."""
    kind = MLPRegressor if problem.name == "regression" else MLPClassifier
    options = {"solver": "sgd", "momentum": 0, "learning_rate_init": LEARNING_RATE, "shuffle": False, "random_state": 0}
    return make_pipeline(StandardScaler(), kind(hidden_layer_sizes=(8,), **options))


def flat(examples):
    x, y = examples
    return x, y.squeeze()


class TestSklearn(Conformance):
    problems = WITHOUT_TOKENS
    tolerance = 0

    def learner(self, context, problem):
        # Classifiers also take their labels as a column.
        data = (
            map(flat, (problem.train, problem.test)) if problem.name == "regression" else (problem.train, problem.test)
        )
        return SklearnLearner(context, pipeline(problem), *data, CLASSES[problem.name])

    def train_natively(self, problem, initial, tasks):
        (_, scaler), (name, network) = pipeline(problem).steps
        (x, y), classes = flat(problem.train), CLASSES[problem.name]
        x = scaler.fit_transform(x)
        for task in tasks:
            for batch in task.batches(len(x)):
                network.partial_fit(x[batch], y[batch], **({} if classes is None else {"classes": classes}))
        return {
            **{f"standardscaler.{each}": getattr(scaler, each) for each in ("mean_", "scale_", "var_")},
            **{f"{name}.coefs_.{layer}": array for layer, array in enumerate(network.coefs_)},
            **{f"{name}.intercepts_.{layer}": array for layer, array in enumerate(network.intercepts_)},
            f"{name}.t_": network.t_,
            **({f"{name}.classes_": network.classes_} if problem.name == "binary" else {}),
            **({"multi_label": True} if problem.name == "multi_label" else {}),
        }

    def test_a_privately_trained_linear_model_loads_with_the_reported_accuracy(self, tmp_path):
        problem, site = PROBLEMS["classification"], replace(context(), private_training=True)
        examples, (x, y) = len(problem.train[0]), problem.test
        rounds = [replace(task, steps=5, privacy=PrivateTraining(examples, 0.5, 5, 1, 1)) for task in tasks()]
        learner = SklearnLearner(site, LogisticRegression(), problem.train, problem.test, range(3))
        run = federate(lambda _: learner, tmp_path, rounds=rounds)
        model = load_model(LogisticRegression(), read_model(run.model_file), x, range(3))
        assert model.coef_.all()
        assert model.score(x, y) == run.evaluation.metrics["accuracy"]

    def predict(self, problem, model_file):
        x = problem.test[0]
        model = load_model(pipeline(problem), read_model(model_file), x, CLASSES[problem.name])
        if problem.name == "regression":
            return model.predict(x)
        probabilities = model.predict_proba(x).astype(np.float64)
        if problem.name == "classification":
            return np.log(probabilities)
        return logit(probabilities[:, 1] if problem.name == "binary" else probabilities)


@pytest.mark.parametrize(
    "estimator",
    [SGDClassifier(random_state=0), LogisticRegression(), GaussianNB(), MiniBatchKMeans(3, n_init=1, random_state=0)],
    ids=lambda estimator: type(estimator).__name__,
)
def test_overlap_with_other_kinds_of_estimators(estimator, tmp_path):
    problem = PROBLEMS["classification"]
    check_overlap(lambda site: SklearnLearner(site, estimator, problem.train, problem.test, range(3)), tmp_path)
