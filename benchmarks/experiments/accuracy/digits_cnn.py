"""PyTorch: CNN with BatchNorm, tied and frozen layers, Adam with a schedule.

Adam's moments are kept from round to round.
"""

from __future__ import annotations

from typing import Any

import torch
from torch import Tensor, nn

from benchmarks.experiments.accuracy.data import digits, share
from benchmarks.experiments.accuracy.torch_training import accuracy, tensors, train
from metisfl_learner import LearnerContext
from metisfl_learner.adapters.torch import TorchLearner

SPEC = {"training.learningRate": "0.005", "training.epochs": "1", "termination.maxRounds": "15"}


class Cnn(nn.Module):
    def __init__(self, seed: int) -> None:
        super().__init__()
        torch.manual_seed(seed)
        self.frozen = nn.Conv2d(1, 16, 3, padding=1).requires_grad_(False)
        self.norm = nn.BatchNorm2d(16)
        self.conv = nn.Conv2d(16, 32, 3, padding=1)
        self.norm2 = nn.BatchNorm2d(32)
        self.first = nn.Linear(128, 128)
        self.second = nn.Linear(128, 128)
        self.out = nn.Linear(128, 10)
        self.second.weight = self.first.weight

    def forward(self, images: Tensor) -> Tensor:
        x = self.norm(self.frozen(images)).relu()
        x = nn.functional.max_pool2d(self.norm2(self.conv(x)).relu(), 4).flatten(1)
        x = self.second(self.first(x).relu()).relu()
        return self.out(x)


def adam(parameters: Any, learning_rate: float) -> torch.optim.Optimizer:
    return torch.optim.Adam(parameters, lr=learning_rate)


def schedule(optimizer: torch.optim.Optimizer) -> Any:
    return torch.optim.lr_scheduler.ExponentialLR(optimizer, 0.9)


class Site(TorchLearner):
    def __init__(self, context: LearnerContext) -> None:
        seed = context.integer("seed", 0)
        training, test = (tensors(share(context, examples)) for examples in digits(seed))
        super().__init__(context, Cnn(seed), training, test, optimizer=adam, scheduler=schedule, keep_optimizer=True)


def central(seed: int, epochs: int) -> float:
    training, test = (tensors(examples) for examples in digits(seed))
    model = Cnn(seed)
    optimizer = adam([p for p in model.parameters() if p.requires_grad], 0.005)
    train(model, training, optimizer, epochs, scheduler=schedule(optimizer))
    return accuracy(model, test)
