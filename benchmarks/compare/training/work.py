"""A learner's work in plain PyTorch. Flower's and FLARE's learners call it, and this project's get the same data."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from typing import Any

import torch
from torch import nn

from benchmarks.compare.training.models import PROBLEMS, Examples

LEARNING_RATE = 0.001

Weights = Mapping[str, Any]
"""Tensors or NumPy arrays, named as in `state_dict()`."""

torch.set_num_threads(1)


def initial_model(name: str) -> nn.Module:
    """A new model that has the same weights in every process."""
    torch.manual_seed(0)
    return PROBLEMS[name].build(initialise=True)


@cache
def kept_model(name: str) -> nn.Module:
    """The one model that this process uses for all its tasks. Each task loads its own weights."""
    return PROBLEMS[name].build(initialise=False)


@cache
def tensor_names(name: str) -> list[str]:
    return list(kept_model(name).state_dict())


@cache
def examples_of(name: str, learner: int) -> tuple[Examples, Examples]:
    """A learner's training examples and held-out examples."""
    problem = PROBLEMS[name]
    generator = torch.Generator().manual_seed(learner)
    train = problem.draw(problem.train_examples, generator)
    test = problem.draw(problem.test_examples, generator)
    return train, test


def load(model: nn.Module, weights: Weights) -> None:
    model.load_state_dict({name: torch.as_tensor(value) for name, value in weights.items()})


def arrays_of(model: nn.Module) -> dict[str, Any]:
    """NumPy arrays that share their memory with the model."""
    return {name: tensor.numpy() for name, tensor in model.state_dict().items()}


def evaluate_and_train(name: str, learner: int, weights: Weights) -> tuple[nn.Module, float]:
    """Do one task. Returns the kept model after the training, and the held-out loss before it."""
    problem = PROBLEMS[name]
    (inputs, targets), (test_inputs, test_targets) = examples_of(name, learner)
    model = kept_model(name)
    load(model, weights)

    model.eval()
    with torch.no_grad():
        loss = problem.loss(model(test_inputs), test_targets).item()

    model.train()
    optimizer = torch.optim.SGD(model.parameters(), LEARNING_RATE)
    for start in range(0, problem.train_examples, problem.batch_size):
        batch = slice(start, start + problem.batch_size)
        optimizer.zero_grad()
        problem.loss(model(inputs[batch]), targets[batch]).backward()
        optimizer.step()
    return model, loss
