"""A learner that trains for a moment. With the parameter `error`, every second task fails with that text.

It cannot start while the current folder has a file `broken`.
"""

import time
from pathlib import Path

import numpy as np

from metisfl_learner import Evaluation, Learner, LearnerContext, TrainingResult, TrainingTask, Weights


class OddLearner(Learner):
    def __init__(self, context: LearnerContext) -> None:
        super().__init__(context)
        if Path("broken").exists():
            raise ValueError("the data are gone")
        self.train_examples, self.test_examples = 40, 10
        self.calls = 0

    def initial_weights(self) -> Weights:
        return {"w": np.zeros(8, np.float32)}

    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        time.sleep(0.2 + 0.2 * self.context.partition.index)
        self.calls += 1
        # Every other task fails, in both of its attempts.
        if self.calls % 3 and "error" in self.context.parameters:
            raise ValueError(self.context.parameters["error"])
        return TrainingResult({"w": weights["w"] + 1}, examples=40)

    def evaluate(self, weights: Weights) -> Evaluation:
        rounds = float(weights["w"][0])
        return Evaluation(10, {"accuracy": 1 - 1 / (rounds + 2), "loss": 1 / (rounds + 1)})
