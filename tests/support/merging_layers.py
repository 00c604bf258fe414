"""A layer that merges its adapter in evaluation mode, as those of loralib do, and checks of a learner that has it."""

import numpy as np
import pytest
import torch
from torch import nn

from metisfl_learner import Learner, TrainingTask

X = torch.randn(8, 3, generator=torch.Generator().manual_seed(0))
Y = X.flip(1)
RATE = 0.1


class Merging(nn.Module):
    def __init__(self) -> None:
        super().__init__()
        self.base = nn.Parameter(torch.eye(3) / 7, requires_grad=False)
        self.adapter = nn.Parameter(torch.zeros(3, 3))
        self.merged = False

    def train(self, mode: bool = True) -> Merging:
        if self.merged == mode:
            self.base.data += -self.adapter.data if mode else self.adapter.data
            self.merged = not mode
        return super().train(mode)

    def forward(self, x: torch.Tensor) -> torch.Tensor:
        return x @ (self.base if self.merged else self.base + self.adapter)


def check_merging(learner: Learner, prefix: str = "") -> None:
    """Check evaluations and steps of SGD on all of X against NumPy, with another global model in each round."""
    x, y, base = X.numpy(), Y.numpy(), np.eye(3, dtype=np.float32) / 7
    sent = learner.initial_weights().keys()
    learner.check_one_batch()
    for number in (1, 2, 3):
        adapter = np.random.default_rng(number).normal(size=(3, 3)).astype(np.float32)
        model = {f"{prefix}base": base, f"{prefix}adapter": adapter}
        weights = {name: model[name] for name in sent}
        errors = x @ (base + adapter) - y
        assert learner.evaluate(weights).metrics["loss"] == pytest.approx(np.mean(errors**2), rel=1e-5)

        trained = learner.train(weights, TrainingTask(number, 1, len(x), RATE, seed=number)).weights
        expected = model | {f"{prefix}adapter": adapter - RATE * 2 * x.T @ errors / errors.size}
        for name in sent:
            np.testing.assert_allclose(trained[name], expected[name], atol=1e-5)
