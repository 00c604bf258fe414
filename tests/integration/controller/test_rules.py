"""Aggregation rules and server optimisers in the whole service, with learners in the hands of the test."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from tests.integration.controller.rule_rounds import go_on

OPTIMIZERS: dict[str, dict[str, Any]] = {
    "Momentum": {"type": "Momentum", "learningRate": "0.5"},
    "Adam": {"type": "Adam"},
    "Yogi": {"type": "Yogi"},
    "Adagrad": {"type": "Adagrad"},
}
RULES: dict[str, dict[str, Any]] = {
    "FedAvg": {"rule": "FedAvg"},
    "FedStride": {"rule": "FedStride", "fedStride": {"models": 2}},
    "FedNova": {"rule": "FedNova"},
    "FedRec": {"rule": "FedRec"},
    "clipped": {"rule": "FedAvg", "clipNorm": "0.5"},
    **{name: {"serverOptimizer": optimizer} for name, optimizer in OPTIMIZERS.items()},
}


ALWAYS = ("Adam", "FedRec")


@pytest.mark.parametrize(
    "name", [name if name in ALWAYS else pytest.param(name, marks=pytest.mark.slow) for name in RULES]
)
async def test_six_rounds_are_three_a_restart_and_three(served: Callable[..., Any], tmp_path: Path, name: str) -> None:
    through = await go_on(served, tmp_path / "through", 0, 6, **RULES[name])
    half = await go_on(served, tmp_path / "restarted", 0, 3, **RULES[name])
    restarted = await go_on(served, tmp_path / "restarted", 3, 3, **RULES[name])
    assert np.abs(through["w"] - half["w"]).max() > 0.01
    for tensor, array in through.items():
        np.testing.assert_array_equal(restarted[tensor], array)
    mean_of_steps = sum((10, 20, 30)[k] * 1 for k in range(3)) / 60
    assert through["steps"] == 2 + sum(range(6)) * mean_of_steps
