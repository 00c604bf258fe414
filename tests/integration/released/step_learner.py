"""A learner with a frozen tensor, whose federation's model is known exactly."""

import os
import time

import numpy as np

from metisfl_learner import Evaluation, Learner, TrainingResult

STEP = np.array([0.25, -0.5, 0.125], np.float32)


class StepLearner(Learner):
    """Adds its frozen tensor to the model in every round, times the number at the end of its name plus one."""

    train_examples = test_examples = 10

    def initial_weights(self):
        return {"w": np.zeros_like(STEP)}

    def frozen_weights(self):
        return {"step": STEP}

    def train(self, weights, task):
        if task.round == int(os.environ.get("STALLS_IN_ROUND", 0)):
            time.sleep(600)
        factor = int(self.context.learner_id.rpartition("-")[2]) + 1
        return TrainingResult({"w": weights["w"] + factor * STEP}, examples=10)

    def evaluate(self, weights):
        return Evaluation(10, {"first": float(weights["w"][0])})


class LeapingLearner(StepLearner):
    """In round 2, the external site changes the model by more than the first range of masks."""

    def train(self, weights, task):
        if task.round == 2 and self.context.learner_id == "site-0":
            return TrainingResult({"w": weights["w"] + 100}, examples=10)
        return super().train(weights, task)
