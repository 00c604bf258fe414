"""A site's model, data and step in plain PyTorch. All systems get the same."""

import math
from collections.abc import Iterable

import torch
from torch import nn

from benchmarks.large.cases import BATCH_SIZE, LEARNING_RATE, Job

JOB = Job.given()


class Model(nn.Sequential):
    def __init__(self) -> None:
        super().__init__(*(nn.Linear(JOB.width, JOB.width, bias=False) for _ in range(JOB.layers)))
        # With PyTorch's own scale, the gradients of a deep stack vanish, and a step of SGD changes nothing.
        for parameter in self.parameters():
            parameter.detach().mul_(math.sqrt(3))


def examples_of(site: int) -> tuple[torch.Tensor, torch.Tensor]:
    inputs = torch.randn(BATCH_SIZE, JOB.width, generator=torch.Generator().manual_seed(site))
    return inputs, torch.arange(BATCH_SIZE)


def adamw(parameters: Iterable[nn.Parameter], learning_rate: float = float(LEARNING_RATE)) -> torch.optim.Optimizer:
    return torch.optim.AdamW(parameters, learning_rate, fused=True)


def step(model: Model, optimizer: torch.optim.Optimizer, site: int) -> None:
    inputs, targets = examples_of(site)
    nn.functional.cross_entropy(model(inputs), targets).backward()
    optimizer.step()
    optimizer.zero_grad()
