"""NumpyLearner with a linear model, against a loop of gradient descent."""

from dataclasses import replace

import numpy as np
from safetensors.numpy import load_file

from metisfl_learner.adapters.numpy import NumpyLearner
from tests.conformance.problems import FEATURES, WITHOUT_TOKENS
from tests.conformance.rounds import context
from tests.conformance.suite import Conformance
from tests.support.persons import step_sum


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

    def test_private_steps_without_clipping_and_noise_are_those_of_the_mean_of_persons(self, problem):
        learner, (x, y) = self.learner(replace(context(), private_training=True), problem), problem.train
        learner.check_one_batch()
        ids, zero = np.arange(len(x)) % 7, learner.initial_weights()["weight"]
        expected = sum(gradient(problem, zero, x[ids == each], y[ids == each]) for each in range(7))
        np.testing.assert_allclose(step_sum(learner, ids, clip=1e9), expected.ravel(), atol=1e-9)

    def predict(self, problem, model_file):
        return problem.test[0] @ load_file(model_file)["weight"]
