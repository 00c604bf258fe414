"""A learner for gradient steps. In round STALLS_IN_ROUND, it creates a file and waits."""

import os
import time
from pathlib import Path

import torch

from metisfl_learner.adapters.torch import TorchLearner

INPUTS = torch.tensor([[2.0, 0.5], [-0.5, 1.5], [1.0, 1.0]])
TARGETS = torch.tensor([[1.0, -2.0], [0.5, 1.0], [-1.0, 0.25]])


class GradientLearner(TorchLearner):
    """All rows of a site are equal, so its gradient gets no noise, which would depend on the processor's rounding."""

    def __init__(self, context):
        rows = tuple(each[context.partition.index].repeat(8, 1) for each in (INPUTS, TARGETS))
        model = torch.nn.Linear(2, 2, bias=False)
        torch.nn.init.zeros_(model.weight)
        held_out = tuple(-each for each in rows)
        super().__init__(context, model, rows, held_out, loss=torch.nn.functional.mse_loss)

    def evaluate_before_training(self, weights, task):
        if task.round == int(os.environ.get("STALLS_IN_ROUND", 0)):
            Path(f"{self.context.learner_id}.stalled").touch()
            time.sleep(600)
        return super().evaluate_before_training(weights, task)
