"""A model with a tied tensor and perhaps frozen ones, and a controller that takes it for a large model."""

import os
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np

from metisfl_controller.aggregation import memory
from metisfl_controller.state.version_table import VersionTable
from metisfl_learner import Evaluation, Learner, TrainingResult

SIZE = 1_000_000
EMBEDDING = np.arange(SIZE, dtype=np.float32)
BASE = -EMBEDDING


class TiedLearner(Learner):
    """Two of them add 2 to the embedding in each round, which float32 does exactly."""

    train_examples = test_examples = 1

    def __init__(self, context: Any) -> None:
        super().__init__(context)
        self.has_base = context.parameters["base"] == "frozen"
        self.ties = {"head": "embedding"}

    def initial_weights(self) -> Any:
        return {"embedding": EMBEDDING, "head": EMBEDDING}

    def frozen_weights(self) -> Any:
        return {"base": BASE} if self.has_base else {}

    def train(self, weights: Any, task: Any) -> TrainingResult:
        trained = weights["embedding"] + (1, 3)[self.context.partition.index]
        return TrainingResult({"embedding": trained, "head": trained}, examples=1)

    def evaluate(self, weights: Any) -> Evaluation:
        return Evaluation(1, {"first": float(weights["embedding"][0])})


def hashing_late(main: Callable[[], int]) -> int:
    """Run a controller that commits versions before their checksums. A run's first controller never records these."""
    memory.LARGE_MODEL_BYTES = 0
    started = Path(os.environ["METISFL_STATE_DIR"]).with_name("started")
    if not started.exists():
        started.touch()
        VersionTable.add_checksums = lambda *_: threading.Event().wait()
    return main()
