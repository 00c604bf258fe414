"""Softmax regression on Synthetic(1, 1) of Li et al. 2020 (arXiv 1812.06127): each client has its own model for the
labels, and its own distribution of 60 features. Parameter: `seed`."""

from __future__ import annotations

from functools import cache

import numpy as np

from benchmarks.experiments.published.mnist import softmax_error
from metisfl_learner.adapters.numpy import NumpyLearner

CLIENTS = 30
FEATURES = 60
CLASSES = 10


@cache
def training_data(seed: int, client: int) -> tuple[np.ndarray, np.ndarray]:
    """Nine tenths of the client's examples, as in the paper."""
    rng = np.random.default_rng([seed, client])
    count = int(0.9 * (50 + int(rng.lognormal(4, 2))))
    model_mean, feature_mean = rng.normal(size=2)
    w = rng.normal(model_mean, 1, (FEATURES, CLASSES))
    b = rng.normal(model_mean, 1, CLASSES)
    means = rng.normal(feature_mean, 1, FEATURES)
    deviations = np.arange(1, FEATURES + 1) ** -0.6
    x = rng.normal(means, deviations, (count, FEATURES))
    return x.astype(np.float32), (x @ w + b).argmax(axis=1)


class Softmax(NumpyLearner):
    """The paper shows the training loss, so the evaluator has the training examples of all clients."""

    def __init__(self, context):
        clients = range(CLIENTS) if context.evaluator else [context.partition.index]
        parts = [training_data(context.integer("seed", 0), client) for client in clients]
        x, y = (np.concatenate(each) for each in zip(*parts, strict=True))
        weights = {"w": np.zeros((FEATURES, CLASSES), np.float32), "b": np.zeros(CLASSES, np.float32)}
        super().__init__(context, weights, (x, y), (x, y) if context.evaluator else (x[:0], y[:0]))

    def gradient(self, weights, inputs, targets):
        error = softmax_error(inputs @ weights["w"] + weights["b"], targets)
        return {"w": inputs.T @ error, "b": error.sum(axis=0)}

    def measure(self, weights, inputs, targets):
        scores = inputs @ weights["w"] + weights["b"]
        return {"loss": np.mean(np.logaddexp.reduce(scores, axis=1) - scores[np.arange(len(targets)), targets])}
