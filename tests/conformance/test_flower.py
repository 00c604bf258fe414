"""FlowerLearner with an app that keeps its momentum in `context.state`, against calls of that app's own functions."""

import numpy as np
from flwr.app import ArrayRecord, Message, MetricRecord, RecordDict
from flwr.client import NumPyClient
from flwr.clientapp import ClientApp

import metisfl
from metisfl_learner.adapters.flower import FlowerLearner
from tests.conformance.overlap import check_overlap
from tests.conformance.problems import FEATURES, IGNORED, VOCABULARY
from tests.conformance.suite import Conformance


def initial_arrays(problem):
    """A linear model's rows. There are more than ten, so their names do not sort in their order."""
    return [np.zeros(problem.outputs) for _ in range(VOCABULARY)]


def features(problem, x):
    if problem.name == "tokens":
        return np.eye(VOCABULARY)[x]
    return np.tanh(x @ np.random.default_rng(0).normal(size=(FEATURES, VOCABULARY)))


def gradient(problem, weight, x, y):
    x = features(problem, x)
    outputs = x @ weight
    if problem.name in ("classification", "tokens"):
        x, outputs, y = (array[y != IGNORED] for array in (x, outputs, y))
        errors = np.exp(outputs) / np.exp(outputs).sum(axis=1, keepdims=True) - np.eye(problem.outputs)[y]
    else:
        errors = 2 * (outputs - y) if problem.name == "regression" else 1 / (1 + np.exp(-outputs)) - y
    return x.T @ errors / y.size


def descend(problem, weight, velocity, epochs, batch_size, rate):
    x, y = problem.train
    for start in [*range(0, len(x), batch_size)] * epochs:
        rows = slice(start, start + batch_size)
        velocity = 0.5 * velocity + gradient(problem, weight, x[rows], y[rows])
        weight = weight - rate * velocity
    return weight, velocity


def app_for(problem):
    app = ClientApp()

    @app.train()
    def train(message, context):
        weight, config = np.stack(message.content["arrays"].to_numpy_ndarrays()), context.run_config
        (velocity,) = context.state["velocity"].to_numpy_ndarrays() if "velocity" in context.state else (0,)
        weight, velocity = descend(
            problem, weight, velocity, config["local-epochs"], config["batch-size"], config["lr"]
        )
        context.state["velocity"] = ArrayRecord([velocity])
        metrics = MetricRecord({"num-examples": len(problem.train[0])})
        return Message(RecordDict({"arrays": ArrayRecord(list(weight)), "metrics": metrics}), reply_to=message)

    @app.evaluate()
    def evaluate(message, context):
        outputs = features(problem, problem.test[0]) @ np.stack(message.content["arrays"].to_numpy_ndarrays())
        metrics = {name: float(value) for name, value in problem.metrics(outputs).items()}
        content = RecordDict({"metrics": MetricRecord({**metrics, "num-examples": len(outputs)})})
        return Message(content, reply_to=message)

    return app


class TestFlower(Conformance):
    tolerance = 0
    sees_targets = False

    def learner(self, context, problem):
        return FlowerLearner(context, app_for(problem), initial_arrays(problem))

    def train_natively(self, problem, initial, tasks):
        weight, velocity = np.stack(initial_arrays(problem)), 0
        for task in tasks:
            weight, velocity = descend(problem, weight, velocity, task.epochs, task.batch_size, task.learning_rate)
        return {str(index): row for index, row in enumerate(weight)}

    def predict(self, problem, model_file):
        return features(problem, problem.test[0]) @ np.stack(list(metisfl.read_model(model_file).values()))


def test_with_overlap_a_client_gets_the_same_round_and_settings(tmp_path):
    class Client(NumPyClient):
        def fit(self, parameters, config):
            return [parameters[0] / 2 + config["server_round"] * config["lr"]], 10, {}

        def evaluate(self, parameters, config):
            return 0.0, 10, {name: config[name] for name in ("server_round", "lr", "batch_size")}

    check_overlap(lambda site: FlowerLearner(site, Client(), [np.zeros(2)]), tmp_path)
