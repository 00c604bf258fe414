"""A client that makes up its own data: softmax regression on 20 features, with a few classes for each client."""

from functools import cache

import numpy as np

from metisfl_learner import Reusable
from metisfl_learner.adapters.numpy import NumpyLearner

FEATURES = 20
CLASSES = 10


@cache  # load_client() runs for each task, so the data that all clients share is made or loaded only once
def centres():
    return 0.6 * np.random.default_rng(0).normal(size=(CLASSES, FEATURES))


class Phone(NumpyLearner, Reusable):
    def __init__(self, context):
        super().__init__(context, {"w": np.zeros((FEATURES, CLASSES), np.float32)})

    def load_client(self):
        rng = np.random.default_rng([1, self.context.partition.index])
        own_classes = rng.choice(CLASSES, 3)
        examples = 20 + int(rng.lognormal(3, 0.7))
        y = rng.choice(own_classes, examples)
        x = (centres()[y] + rng.normal(size=(len(y), FEATURES))).astype(np.float32)
        self.set_examples(train=(x[10:], y[10:]), test=(x[:10], y[:10]))

    def gradient(self, weights, inputs, targets):
        scores = inputs @ weights["w"]
        errors = np.exp(scores - scores.max(axis=1, keepdims=True))
        errors /= errors.sum(axis=1, keepdims=True)
        errors[np.arange(len(targets)), targets] -= 1
        return {"w": inputs.T @ errors / len(targets)}

    def measure(self, weights, inputs, targets):
        return {"accuracy": np.mean((inputs @ weights["w"]).argmax(axis=1) == targets)}
