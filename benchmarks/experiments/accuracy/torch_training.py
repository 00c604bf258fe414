"""Central training as a PyTorch user would write it."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import torch
from torch import Tensor, nn

from benchmarks.experiments.accuracy.data import Examples


def perceptron(seed: int) -> nn.Module:
    """A perceptron for the digits, with one hidden layer."""
    torch.manual_seed(seed)
    return nn.Sequential(nn.Flatten(), nn.Linear(64, 64), nn.ReLU(), nn.Linear(64, 10))


def tensors(examples: Examples, dtype: torch.dtype = torch.float32) -> tuple[Tensor, Tensor]:
    """Convert examples to tensors. `dtype` is that of the inputs."""
    return torch.tensor(examples[0], dtype=dtype), torch.tensor(examples[1])


def train(
    model: nn.Module,
    examples: tuple[Tensor, Tensor],
    optimizer: torch.optim.Optimizer,
    epochs: int,
    loss: Callable[[Any, Any], Tensor] = nn.functional.cross_entropy,
    scheduler: Any = None,
) -> None:
    inputs, targets = examples
    model.train()
    for _ in range(epochs):
        for batch in torch.randperm(len(inputs)).split(32):
            optimizer.zero_grad()
            loss(model(inputs[batch]), targets[batch]).backward()
            optimizer.step()
        if scheduler is not None:
            scheduler.step()
    model.eval()


def accuracy(model: nn.Module, examples: tuple[Tensor, Tensor]) -> float:
    with torch.no_grad():
        return float((model(examples[0]).argmax(1) == examples[1]).float().mean())
