"""A learner's process in which every optimiser's state counts as large, with a clock that the test sets."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner.context.pending_writes import PendingWrites
from metisfl_learner.learner import LearnerContext, Progress, TaskCancelled
from metisfl_learner.state import optimizer_store
from metisfl_learner.tasks import execution


def make_states_large(monkeypatch: pytest.MonkeyPatch) -> SimpleNamespace:
    """Return the stores' clock. As long as its `now` stays the same, no write is due."""
    clock = SimpleNamespace(now=0.0)
    monkeypatch.setattr(optimizer_store, "LARGE_BYTES", 0)
    monkeypatch.setattr(optimizer_store, "time", SimpleNamespace(monotonic=lambda: clock.now))
    return clock


def written_rounds(state_dir: Path) -> list[int]:
    return sorted(int(path.name.partition("-")[0]) for path in state_dir.glob(f"{optimizer_store.FOLDER}/*/*"))


class _CancelledAfterStep(Progress):
    def record(self, fraction: float | None, *, hidden: bool = False) -> None:
        self.cancel()


class Site:
    """One life of a learner's process. Without a state directory, it keeps checkpoints only, as for a small model."""

    def __init__(self, learner_class: Any, context: LearnerContext, state_dir: Path | None) -> None:
        self.deferred: list[Callable[[], None]] = []
        self.writes = PendingWrites(self.deferred.append)
        context = replace(context, state_dir=state_dir, pending_writes=self.writes, fixed_seeds=True)
        self.prepared = execution.prepare("mine:Site", learner_class, context)

    def train(self, number: int, progress: Progress | None = None, *, overlaps: bool = False) -> bytes:
        """Evaluate and train a model that depends only on the round, and return the trained one."""
        prepared = self.prepared
        model = prepared.layout.allocate()
        for array in prepared.layout.views(model).values():
            array.flat[::2] = 0.1 * number
        training = pb.Training(epochs=2, batch_size=8, learning_rate=0.05, seed=number)
        task = pb.Task(task_id="t", round=number, model_version=number - 1, training=training)
        prepared.context.timeline.enter(task, overlaps=overlaps)
        execution.evaluate(prepared, task, model, Progress())
        return execution.fit(prepared, task, execution.ReceivedModel(model), progress or Progress()).model.tobytes()

    def cancel(self, number: int) -> None:
        """Begin a round, and cancel it after a step."""
        with pytest.raises(TaskCancelled):
            self.train(number, _CancelledAfterStep())

    def wait(self) -> None:
        """Do what the learner's thread does between tasks."""
        while self.deferred:
            self.deferred.pop(0)()

    @property
    def lost(self) -> str:
        """The message of the warning LearnerStateLost, or an empty string."""
        return self.prepared.context.warnings.messages.get("LearnerStateLost", "")


def check_large_state(learner_class: Any, new_context: Callable[[], LearnerContext], state_dir: Path) -> None:
    """Check an adapter after `make_states_large`: it trains as with checkpoints, or says that it could not."""
    with_checkpoints = Site(learner_class, new_context(), None)
    expected = {number: with_checkpoints.train(number) for number in (1, 2, 3, 4)}
    assert Site(learner_class, new_context(), None).train(2) != expected[2], "the state has an effect"

    site = Site(learner_class, new_context(), state_dir)
    assert [site.train(1), site.train(2)] == [expected[1], expected[2]]
    assert written_rounds(state_dir) == []
    site.writes.finish()
    assert written_rounds(state_dir) == [2]

    site = Site(learner_class, new_context(), state_dir)
    site.cancel(3)
    assert [site.train(3), site.train(3)] == [expected[3]] * 2
    assert not site.lost

    site.cancel(4)
    assert site.train(4) != expected[4]
    assert "after round 3 is not on disk, so the optimizer continues with one from round 4" in site.lost
