"""Flower: NumPyClient with softmax regression.

It runs in the environment of Flower: `.venv/flower/bin/python -m benchmarks.experiments.accuracy digits_flower`.
"""

from __future__ import annotations

from typing import Any

import numpy as np
from flwr.client import NumPyClient

from benchmarks.experiments.accuracy.data import Examples, digits, share
from metisfl_learner import LearnerContext
from metisfl_learner.adapters.flower import FlowerLearner

START = np.zeros((65, 10))
RATE = 1.0
BATCH = 32


def with_constant(examples: Examples) -> Examples:
    images, labels = examples
    return np.column_stack([images.reshape(len(images), 64), np.ones(len(images))]), labels


def probabilities(weights: Any, x: Any) -> Any:
    powers = np.exp(x @ weights)
    return powers / powers.sum(axis=1, keepdims=True)


def descend(weights: Any, examples: Examples, epochs: int) -> Any:
    x, y = examples
    for _ in range(epochs):
        order = np.random.permutation(len(x))
        for batch in np.split(order, range(BATCH, len(x), BATCH)):
            error = probabilities(weights, x[batch]) - np.eye(10)[y[batch]]
            weights = weights - RATE * x[batch].T @ error / len(batch)
    return weights


def accuracy(weights: Any, examples: Examples) -> float:
    return float(np.mean(probabilities(weights, examples[0]).argmax(axis=1) == examples[1]))


class Client(NumPyClient):
    def __init__(self, training: Examples, test: Examples) -> None:
        self.training = training
        self.test = test

    def fit(self, parameters: Any, config: Any) -> Any:
        return [descend(parameters[0], self.training, config["local_epochs"])], len(self.training[0]), {}

    def evaluate(self, parameters: Any, config: Any) -> Any:
        return 0.0, len(self.test[0]), {"accuracy": accuracy(parameters[0], self.test)}


class Site(FlowerLearner):
    def __init__(self, context: LearnerContext) -> None:
        training, test = (with_constant(share(context, part)) for part in digits(context.integer("seed", 0)))
        super().__init__(context, Client(training, test), [START])


def central(seed: int, epochs: int) -> float:
    training, test = (with_constant(part) for part in digits(seed))
    np.random.seed(seed)
    return accuracy(descend(START, training, epochs), test)
