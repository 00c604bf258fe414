"""Data, models and tasks that the tests of TorchLearner share."""

from typing import Any

import numpy as np
import torch
from torch import nn

from metisfl_learner import TrainingTask

RANDOM = np.random.default_rng(3)
INPUTS = torch.tensor(RANDOM.normal(size=(23, 4)), dtype=torch.float32)
LABELS = torch.tensor(RANDOM.integers(0, 3, 23))


def task(**changes: Any) -> TrainingTask:
    return TrainingTask(**{"round": 1, "epochs": 2, "batch_size": 5, "learning_rate": 0.1, "seed": 11, **changes})


def network() -> nn.Module:
    """The same initial weights each time."""
    torch.manual_seed(5)
    return nn.Sequential(nn.Linear(4, 6), nn.ReLU(), nn.Linear(6, 3))


def arrays(module: nn.Module) -> dict[str, Any]:
    return {name: tensor.numpy().copy() for name, tensor in module.state_dict().items()}


def assert_equal(found: Any, expected: Any) -> None:
    """Two models, by name to arrays, are the same up to rounding."""
    assert list(found) == list(expected)
    for name, array in expected.items():
        assert np.allclose(found[name], array, rtol=1e-4, atol=1e-6), name
