"""A Flower client that fits a line to noisy points, with the step size that the strategy sends."""

import numpy as np
from flwr.client import NumPyClient

from metisfl_learner.adapters.flower import FlowerLearner


class LineClient(NumPyClient):
    def __init__(self, partition):
        random = np.random.default_rng(partition)
        self.x = random.normal(size=(100, 3))
        self.y = self.x @ [1, -2, 3] + random.normal(scale=0.1, size=100)

    def get_parameters(self, config):
        return [np.zeros(3)]

    def fit(self, parameters, config):
        x, y = self.x[:80], self.y[:80]
        return [parameters[0] - config["step"] * x.T @ (x @ parameters[0] - y) / len(x)], len(x), {}

    def evaluate(self, parameters, config):
        return float(np.mean((self.x[80:] @ parameters[0] - self.y[80:]) ** 2)), 20, {}


class LineLearner(FlowerLearner):
    def __init__(self, context):
        super().__init__(context, LineClient(context.partition.index))
