"""A NumPy learner whose predictions are given."""

from metisfl_learner.adapters.numpy import NumpyLearner


class Constant(NumpyLearner):
    def gradient(self, weights, inputs, targets):
        return {}

    def measure(self, weights, inputs, targets):
        return {}
