"""Learners in whose model only the last value has a gradient."""

import numpy as np

from metisfl_learner import TrainingResult
from metisfl_learner.adapters.numpy import NumpyLearner


class LastValue(NumpyLearner):
    """Only the last of many values has a gradient."""

    def __init__(self, context):
        data = np.ones((4, 1)), np.ones(4)
        super().__init__(context, {"w": np.zeros(5000, np.float32)}, data, data)

    def gradient(self, weights, x, y):
        return {"w": np.arange(5000) == 4999}

    def measure(self, weights, x, y):
        return {}


class OwnLoop(LastValue):
    def train(self, weights, task):
        return TrainingResult({"w": weights["w"] - task.learning_rate * task.batch_count(4)}, 4)
