"""A logistic regression of a table, with NumPy."""

import numpy as np

from metisfl_learner.adapters.numpy import NumpyLearner


class RiskLearner(NumpyLearner):
    def __init__(self, context):
        table = context.table(context.parameters["data"], held_out=0.5)
        options = {
            "pooled_metrics": ["auc", "recall"],
            "predict": lambda weights, x: np.outer(x @ weights["w"], [0, 1]),
        }
        super().__init__(context, {"w": np.zeros(len(table.features))}, table.train, table.test, **options)

    def gradient(self, weights, x, y):
        return {"w": (1 / (1 + np.exp(-x @ weights["w"])) - y) @ x / len(y)}

    def measure(self, weights, x, y):
        logits = x @ weights["w"]
        return {"loss": np.mean(np.logaddexp(0, logits) - y * logits)}
