"""The suite's learner: it trains by `tests.faults.training`, and writes down what it is asked, hands over, and hears.

The journal has one JSON object a line, each written at once, so that it is whole however the process ends.
"""

import asyncio
import json
import os
import time
import zlib
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import numpy as np

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner import Capability, Evaluation, Learner, TrainingResult
from metisfl_learner.__main__ import main
from metisfl_learner.privacy.swarm import Swarm
from metisfl_learner.session import task_runner
from metisfl_learner.session.task_tracker import Action, TaskTracker
from metisfl_learner.updates.results import Result
from tests.faults.training import initial, work

JOURNAL = "METISFL_TEST_JOURNAL"
"""Environment variable that names the journal's file."""


def checksum(model: np.ndarray) -> int:
    return zlib.crc32((model + 0).astype(np.float32).tobytes())  # The addition turns -0 into 0.


class FaultLearner(Learner):
    supports = tuple(Capability)
    train_examples = 120
    """The most that it reports."""
    test_examples = 1

    def __init__(self, context: Any) -> None:
        super().__init__(context)
        self.size, self.pace = context.integer("size", 0), context.number("pace", 1.0)

    def initial_weights(self) -> Any:
        return {"w": initial(self.size)}

    def train(self, weights: Any, task: Any) -> TrainingResult:
        if JOURNAL in os.environ:
            Journal(Path(os.environ[JOURNAL])).write(
                "began",
                f"///{task.round - 1}/{self.context.learner_id}",
                seed=task.seed,
                checksum=checksum(weights["w"]),
            )
        _ = task.correction  # The oracle's updates do not depend on it, but a learner that never reads it stops.
        done = work(self.context.learner_id, task.round - 1, task.seed, self.size)
        # They differ in speed, so that updates arrive in any order.
        time.sleep(self.pace * (0.01 + 0.0005 * done.examples))
        if task.privacy is not None:
            list(task.batches(self.train_examples))
            penalty = -done.change.astype(np.float64) * self.train_examples / task.learning_rate
            task.privacy.submit({"w": np.zeros_like(penalty)}, {"w": penalty})
            return TrainingResult(weights, self.train_examples)
        return TrainingResult({"w": weights["w"] + done.change}, done.examples)

    def evaluate(self, weights: Any) -> Evaluation:
        return Evaluation(1, {"mean": float(np.mean(weights["w"]))})


@dataclass(frozen=True)
class Entry:
    """`event`: "asked", "began", "trained", "merging", "merged", or the outcome that a receipt names."""

    event: str
    task: str
    process: int
    round: int = 0
    seed: int = 0
    examples: int = 0
    batches: int = 0
    checksum: int = 0
    """Of the model with which a training began. That event has no task id, but one with its base and learner."""

    @property
    def learner(self) -> str:
        return self.task.split("/")[4]

    @property
    def base(self) -> int:
        """The version that the task begins with."""
        return int(self.task.split("/")[3])

    @property
    def accepted(self) -> bool:
        """By the controller, which may have said so before."""
        return self.event in ("OUTCOME_ACCEPTED", "OUTCOME_DUPLICATE")


@dataclass(frozen=True)
class Journal:
    """What one learner's processes have written, in their order."""

    path: Path

    def write(self, event: str, task: str, **more: int) -> None:
        line = json.dumps({"event": event, "task": task, "process": os.getpid(), **more}) + "\n"
        with self.path.open("a") as file:
            file.write(line)

    def read(self) -> list[Entry]:
        return [Entry(**json.loads(line)) for line in self.path.read_text().splitlines()] if self.path.exists() else []


@dataclass
class _JournalledTracker(TaskTracker):
    """Every task passes here, and so do every result on its way out and every receipt."""

    journal: Journal = field(default_factory=lambda: Journal(Path(os.environ[JOURNAL])))

    def receive(self, task: pb.Task) -> list[Action]:
        if task.kind == pb.TASK_KIND_TRAIN:
            self.journal.write("asked", task.task_id, round=task.round, seed=task.training.seed)
        if task.kind == pb.TASK_KIND_MERGE:
            self.journal.write("merging", task.task_id)
        if task.continues in self.kept:
            report = self.kept[task.continues].report
            self.journal.write("trained", task.task_id, examples=report.examples, batches=report.batches)
        return super().receive(task)

    def trained(self, result: Result) -> list[Action]:
        report = result.report
        event = "merged" if result.merged else "trained"
        self.journal.write(event, result.task_id, examples=report.examples, batches=report.batches)
        return super().trained(result)

    def received(self, task_id: str, receipt: pb.Receipt) -> list[Action]:
        self.journal.write(pb.Outcome.Name(receipt.outcome), task_id)
        return super().received(task_id, receipt)


async def _slow_merge(*arguments: Any, merge: Any = Swarm.merge) -> Any:
    """Long enough for a fault to happen in the middle of it."""
    await asyncio.sleep(0.05)
    return await merge(*arguments)


def run_learner() -> int:
    """`python -m metisfl_learner` with a journal."""
    task_runner.TaskTracker = _JournalledTracker
    Swarm.merge = _slow_merge
    return main()
