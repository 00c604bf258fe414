"""NumpyLearner with a linear model, against a loop of gradient descent."""

import numpy as np
from safetensors.numpy import load_file

from metisfl_learner.adapters.numpy import NumpyLearner
from tests.conformance.problems import FEATURES, WITHOUT_TOKENS
from tests.conformance.suite import Conformance


def gradient(problem, weight, x, y):
    outputs = x @ weight
    if problem.name == "classification":
        errors = np.exp(outputs) / np.exp(outputs).sum(axis=1, keepdims=True) - np.eye(problem.outputs)[y]
    elif problem.name == "regression":
        errors = 2 * (outputs - y)
    else:
        errors = 1 / (1 + np.exp(-outputs)) - y
    return x.T @ errors / y.size


class TestNumpy(Conformance):
    problems = WITHOUT_TOKENS

    def learner(self, context, problem):
        class Linear(NumpyLearner):
            def gradient(self, weights, inputs, targets):
                return {"weight": gradient(problem, weights["weight"], inputs, targets)}

            def measure(self, weights, inputs, targets):
                return problem.measure(inputs @ weights["weight"], targets)

        return Linear(context, {"weight": np.zeros((FEATURES, problem.outputs))}, problem.train, problem.test)

    def train_natively(self, problem, initial, tasks):
        weight, (x, y) = initial["weight"], problem.train
        for task in tasks:
            for batch in task.batches(len(x)):
                weight = weight - task.learning_rate * gradient(problem, weight, x[batch], y[batch])
        return {"weight": weight}

    def predict(self, problem, model_file):
        return problem.test[0] @ load_file(model_file)["weight"]
