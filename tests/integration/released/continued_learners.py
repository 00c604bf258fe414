"""Learners of the runs that `recording` stops half-way."""

import os
import time
from pathlib import Path

from step_learner import STEP, StepLearner

from metisfl_learner import Evaluation, TrainingResult


class AsynchronousLearner(StepLearner):
    """From round STALLS_FROM_ROUND on, creates a file and waits. An asynchronous learner does not see every round."""

    def train(self, weights, task):
        if task.round >= float(os.environ.get("STALLS_FROM_ROUND", "inf")):
            Path(f"{self.context.learner_id}.stalled").touch()
            time.sleep(600)
        return super().train(weights, task)


class SweptLearner(StepLearner):
    """Adds `stride` steps in each round. With STALLS_WITH_STRIDE, creates a file in STALLS_IN_ROUND and waits."""

    def train(self, weights, task):
        stride = self.context.parameters["stride"]
        if (stride, str(task.round)) == (os.environ.get("STALLS_WITH_STRIDE"), os.environ.get("STALLS_IN_ROUND")):
            Path("stalled").touch()
            time.sleep(600)
        return TrainingResult({"w": weights["w"] + int(stride) * STEP}, examples=10)


class DivergingLearner(StepLearner):
    """Its loss grows tenfold in each round."""

    def evaluate(self, weights):
        return Evaluation(10, {"loss": 10 ** float(weights["w"][0] / (2 * STEP[0]))})
