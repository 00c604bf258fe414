"""SCAFFOLD whole: a real controller and real learner sessions, against a simulation in float64."""

import asyncio
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import numpy as np
import pytest
from safetensors.numpy import load_file

from metisfl_learner import Evaluation, LearnerContext, Weights
from metisfl_learner.adapters.numpy import NumpyLearner
from tests.support.in_process import controller, federation, learn
from tests.support.kernels import compile_once

compile_once()

RATE, EPOCHS, SITES = 0.3, 3, 3
FORGETS_IN = 5
CENTRES = np.array([[4.0, 0.0], [0.0, 2.0], [-1.0, -5.0]])
STIFFNESS = np.array([[1.0, 0.2], [0.1, 1.5], [0.6, 0.6]])
START = np.array([1.0, 1.0])


class Bowl(NumpyLearner):
    """f_i(w) = Σ_j h_ij / 2 · (w_j − a_ij)², whatever the batch: so local steps drift to a_i, each learner's own."""

    def __init__(self, context: LearnerContext) -> None:
        one = (np.zeros(1), np.zeros(1))
        super().__init__(context, {"w": START.astype(np.float32)}, one, one)
        self.index = context.partition.index

    def gradient(self, weights: Mapping[str, Any], inputs: Any, targets: Any) -> Mapping[str, Any]:
        return {"w": STIFFNESS[self.index] * (weights["w"] - CENTRES[self.index])}

    def measure(self, weights: Weights, inputs: Any, targets: Any) -> Mapping[str, float]:
        return {"loss": 0.0}


class Forgetful(Bowl):
    """Site 1 loses its state directory just before it trains in one of the rounds."""

    evaluations = 0

    def evaluate(self, weights: Weights) -> Evaluation:
        self.evaluations += 1
        if self.index == 1 and self.evaluations == FORGETS_IN:
            assert self.context.state_dir is not None
            shutil.rmtree(self.context.state_dir)
        return super().evaluate(weights)


def simulate(rounds: int, forgets: Mapping[int, int] | None = None) -> list[Any]:
    """Models after each round. `forgets`: in round r this learner has lost its variate, after which all begin anew."""
    x, c, own, models = START.copy(), np.zeros(2), np.zeros((SITES, 2)), []
    for number in range(1, rounds + 1):
        broken = (forgets or {}).get(number)
        if broken is not None:
            own[broken] = 0
        ends, afters = [], []
        for site in range(SITES):
            y = x.copy()
            for _ in range(EPOCHS):
                y -= RATE * (STIFFNESS[site] * (y - CENTRES[site]) - own[site] + c)
            ends.append(y)
            afters.append(own[site] - c + (x - y) / (EPOCHS * RATE))
        x = np.mean(ends, axis=0)
        c = c + (np.array(afters) - own).mean(axis=0)
        own = np.array(afters)
        if broken is not None:
            c, own = np.zeros(2), np.zeros((SITES, 2))
        models.append(x.copy())
    return models


SPEC = {
    "training": {"epochs": EPOCHS, "batchSize": 1, "learningRate": str(RATE)},
    "aggregation": {"rule": "Scaffold"},
}


async def federate(folder: Path, rounds: int, learner_class: type[Bowl] = Bowl) -> list[Any]:
    """The models that the controller has committed, version 1 on, as far as they are kept."""
    async with controller(folder, federation(SITES, rounds, **SPEC)) as addresses:
        state = folder / "learners"
        await asyncio.gather(*(learn(addresses["grpc"], number, learner_class, state) for number in range(SITES)))
    files = sorted((folder / "state" / "models").glob("v??????.safetensors"))
    return [load_file(path)["w"].astype(float) for path in files]


async def test_the_federation_does_what_the_paper_says(tmp_path: Path) -> None:
    rounds = 12
    models = await federate(tmp_path, rounds)
    expected = simulate(rounds)
    for got, wanted in zip(models, expected[-len(models) :], strict=True):
        assert got == pytest.approx(wanted, abs=2e-5)
    # Where FedAvg's local steps would have led it: away from the optimum of the sum.
    optimum = (STIFFNESS * CENTRES).sum(axis=0) / STIFFNESS.sum(axis=0)
    factor = 1 - (1 - RATE * STIFFNESS) ** EPOCHS
    drifted = (factor * CENTRES).sum(axis=0) / factor.sum(axis=0)
    assert np.abs(models[-1] - optimum).max() < 0.1 * np.abs(drifted - optimum).max()


async def test_when_a_learner_lost_its_state_all_begin_anew_and_go_on_as_the_paper_says(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    rounds = 8
    models = await federate(tmp_path, rounds, Forgetful)
    assert "ControlVariatesReset" in caplog.text
    assert "those of site-1 no longer match the global one" in caplog.text
    for got, wanted in zip(models, simulate(rounds, {FORGETS_IN: 1})[-len(models) :], strict=True):
        assert got == pytest.approx(wanted, abs=2e-5)
