"""Learners whose results show what was kept of a run. They also run with release 0.2.0.

The specs in stored archives name this module, so it keeps its name.
"""

import json
from pathlib import Path

import numpy as np
from step_learner import STEP, StepLearner

from metisfl_learner import Capability, TrainingResult


class TableLearner(StepLearner):
    """Writes the rows that it got from NAME.csv to NAME.json."""

    def __init__(self, context):
        super().__init__(context)
        file = Path(__file__).with_name(f"{context.learner_id}.csv")
        table = context.table(file, held_out=0.25)
        rows = {"train": [part.tolist() for part in table.train], "test": [part.tolist() for part in table.test]}
        file.with_suffix(".json").write_text(json.dumps(rows))


class CountingLearner(StepLearner):
    """Adds n steps in its n-th training, which it counts in its state directory."""

    def train(self, weights, task):
        trainings = self.context.state_dir / "trainings"
        count = 1 + (int(trainings.read_text()) if trainings.exists() else 0)
        trainings.write_text(str(count))
        return TrainingResult({"w": weights["w"] + count * STEP}, examples=10)


class PrivateLearner(StepLearner):
    supports = (Capability.PRIVATE_TRAINING,)

    def train(self, weights, task):
        noise = sum(task.privacy.noise(STEP.shape) for _ in task.batches(self.train_examples))
        return super().train({"w": (weights["w"] + noise).astype(np.float32)}, task)
