"""Learners of the runs that `store_0_5` stops half-way."""

import os
import time
from pathlib import Path

import numpy as np
from step_learner import StepLearner


class AsynchronousLearner(StepLearner):
    """From round STALLS_FROM_ROUND on, creates a file and waits. An asynchronous learner does not see every round."""

    def train(self, weights, task):
        if task.round >= float(os.environ.get("STALLS_FROM_ROUND", "inf")):
            Path(__file__).with_name(f"{self.context.learner_id}.stalled").touch()
            time.sleep(600)
        return super().train(weights, task)


class SplittingLearner(StepLearner):
    """Holds out every fifth of 100 examples, beginning with the example that FIRST_HELD_OUT names."""

    train_examples = 80
    test_examples = 20

    def example_sets(self):
        numbers = np.arange(100)
        inputs = np.column_stack([numbers, numbers**2 % 37]).astype(np.float32)
        labels = numbers % 3
        held_out = numbers % 5 == int(os.environ.get("FIRST_HELD_OUT", 0))
        return (inputs[~held_out], labels[~held_out]), (inputs[held_out], labels[held_out])
