"""Uploads in files leave enough disk space for what their round stores. The files of a real round are the oracle."""

import asyncio
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from metisfl_controller.aggregation import memory
from metisfl_controller.transfers import uploads
from metisfl_controller.transfers.staging import StagingPool
from metisfl_learner import Evaluation, Learner, LearnerContext, TrainingResult, TrainingTask, Weights
from tests.support.in_process import controller, federation, learn

LEARNERS, PARAMETERS = 8, 50_000


class Site(Learner):
    def __init__(self, context: LearnerContext) -> None:
        super().__init__(context)
        self.train_examples, self.test_examples = 1, 1

    def initial_weights(self) -> Weights:
        return {"w": np.zeros(PARAMETERS, np.float32)}

    def train(self, weights: Weights, task: TrainingTask) -> TrainingResult:
        return TrainingResult({"w": weights["w"] + np.float32(1)}, examples=1)

    def evaluate(self, weights: Weights) -> Evaluation:
        return Evaluation(1, {"loss": 1.0})


@pytest.mark.parametrize(
    "aggregation",
    [{}, {"keepUpdates": 3}, {"rule": "FedRec"}, {"rule": "FedRec", "keepUpdates": 1}],
    ids=["neither", "keepUpdates", "FedRec", "both"],
)
async def test_the_reserve_covers_the_files_of_a_round(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, aggregation: dict[str, Any]
) -> None:
    reserves = []

    def recording(directory: Path, plan: memory.MemoryPlan, *others: Any) -> StagingPool:
        reserves.append(plan.commit_bytes)
        return StagingPool(directory, plan, *others)

    monkeypatch.setattr(uploads, "StagingPool", recording)
    monkeypatch.setattr(memory, "HISTORY_BYTES", 0)
    async with controller(tmp_path, federation(LEARNERS, rounds=1, aggregation=aggregation)) as addresses:
        await asyncio.gather(*(learn(addresses["grpc"], ordinal, Site, tmp_path) for ordinal in range(LEARNERS)))
    patterns = ("models/v000001*", "contributions/*", "updates/*/*")
    stored = sum(file.stat().st_size for pattern in patterns for file in (tmp_path / "state").glob(pattern))
    assert stored <= reserves[-1] < stored + 6 * 4 * PARAMETERS
