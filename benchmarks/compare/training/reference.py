"""What the systems are compared with: a plain loop for their CPU time, and the initial model for their final ones."""

from __future__ import annotations

import statistics
import time

import torch
from torch import Tensor, nn

from benchmarks.compare.training import work
from benchmarks.compare.training.records import Changes

_LOOP_SECONDS = 1.0
_FEWEST_TASKS = 3
_SAMPLED_OUTPUTS = 20


def plain_task_seconds(name: str) -> float:
    """The median CPU time of a loop that loads the weights, evaluates, trains, and copies the new weights."""
    weights = _copied(work.initial_model(name))
    work.evaluate_and_train(name, 0, weights)  # The first task imports parts of PyTorch.
    seconds: list[float] = []
    while len(seconds) < _FEWEST_TASKS or sum(seconds) < _LOOP_SECONDS:
        began = time.process_time()
        model, _ = work.evaluate_and_train(name, 0, weights)
        weights = _copied(model)
        seconds.append(time.process_time() - began)
    return statistics.median(seconds)


def changes_of(name: str, weights: work.Weights) -> Changes:
    """How the training that ended with these weights has changed the model."""
    model = work.initial_model(name)
    before = _samples(name, model)
    work.load(model, weights)
    after = _samples(name, model)
    return {kind: _rounded(after[kind] - before[kind]) for kind in before}


@torch.no_grad()
def _samples(name: str, model: nn.Module) -> dict[str, Tensor]:
    """One value of each parameter tensor, and some outputs, which depend on all parameters and buffers."""
    _, (inputs, _) = work.examples_of(name, 0)
    model.eval()
    return {
        "weights": torch.stack([parameter.flatten()[0] for parameter in model.parameters()]),
        "outputs": model(inputs).flatten()[:_SAMPLED_OUTPUTS],
    }


def _rounded(values: Tensor) -> list[float]:
    return [float(f"{value:.6g}") for value in values.tolist()]


def _copied(model: nn.Module) -> dict[str, Tensor]:
    return {name: tensor.clone() for name, tensor in model.state_dict().items()}
