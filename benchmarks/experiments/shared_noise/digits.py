"""The linear model of examples/private-training in NumPy, so that ten processes start quickly."""

from __future__ import annotations

import numpy as np

from metisfl_learner import LearnerContext
from metisfl_learner.adapters.numpy import NumpyLearner
from metisfl_learner.examples.digits import load_digits
from metisfl_learner.learner import Array, Weights
from metisfl_learner.partitioning import held_out_split, iid


class Linear(NumpyLearner):
    def __init__(self, context: LearnerContext) -> None:
        pixels, labels = load_digits()
        inputs = np.column_stack([pixels / 16 - 0.3, np.ones(len(labels))])
        split = held_out_split(labels)
        place = context.partition
        own = (side[iid(len(side), place.index, place.count)] for side in (split.train, split.test))
        train, test = ((inputs[rows], labels[rows]) for rows in own)
        super().__init__(context, {"w": np.zeros((inputs.shape[1], 10), np.float32)}, train, test)

    def gradient(self, weights: Weights, inputs: Array, targets: Array) -> Weights:
        logits = inputs @ weights["w"]
        errors = np.exp(logits - logits.max(axis=1, keepdims=True))
        errors /= errors.sum(axis=1, keepdims=True)
        errors[np.arange(len(targets)), targets] -= 1
        return {"w": inputs.T @ errors / len(targets)}

    def measure(self, weights: Weights, inputs: Array, targets: Array) -> dict[str, float]:
        return {"accuracy": float(np.mean((inputs @ weights["w"]).argmax(axis=1) == targets))}
