"""A small learner for simulations. Parameter `quirk` makes one of them misbehave."""

import os
from pathlib import Path

import numpy as np

from metisfl.extensions import Aggregation, Selection
from metisfl_learner.adapters.numpy import NumpyLearner


class Client(NumpyLearner):
    """Linear regression. Client k has 10 · (k mod 5 + 1) training examples."""

    def __init__(self, context):
        index = context.partition.index
        self.quirk = context.parameters.get("quirk") if index == context.integer("quirky", 1) else None
        rng = np.random.default_rng(index)
        x = rng.normal(size=(10 * (index % 5 + 1) + 5, 8)).astype(np.float32)
        y = x @ np.arange(8, dtype=np.float32) + np.float32(index % 3)
        weights = {"w": np.zeros(9 if self.quirk == "shape" else 8, np.float32)}
        super().__init__(context, weights, (x[5:], y[5:]), (x[:5], y[:5]))
        self.trainings = 0

    def gradient(self, weights, inputs, targets):
        return {"w": inputs.T @ (inputs @ weights["w"] - targets) / len(targets) + self.trainings}

    def measure(self, weights, inputs, targets):
        return {"loss": float(np.mean((inputs @ weights["w"] - targets) ** 2))}

    def train(self, weights, task):
        if self.quirk == "raise":
            raise ValueError("no luck")
        if self.quirk == "attribute":
            self.trainings += 1
        on_doomed_node = self.context.integer("blockBelow", -1) == os.getppid()
        if (on_doomed_node and task.round >= 3) or (self.quirk in ("exit", "block") and task.round == 3):
            self._misbehave_once(Path(self.context.parameters["marker"]))
        return super().train(weights, task)

    def _misbehave_once(self, marker):
        """A blocked task ends with its process."""
        if not marker.exists():
            marker.touch()
            os._exit(9) if self.quirk == "exit" else os.read(os.pipe()[0], 1)


class Momentum(Aggregation):
    def aggregate(self, model, updates):
        mean = np.mean([update.change["w"] for update in updates], axis=0)
        self.state["velocity"] = 0.5 * self.state.get("velocity", 0) + mean
        return {"w": model["w"] + self.state["velocity"]}


class BySize(Selection):
    def select(self, candidates, count):
        sizes = np.array([candidate.examples for candidate in candidates])
        return [candidates[k] for k in self.random.choice(len(sizes), count, replace=False, p=sizes / sizes.sum())]
