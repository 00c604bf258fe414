"""A learner that trains before its task arrives, against a scripted controller."""

import asyncio
import ctypes
import threading
from typing import Any

import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner import Evaluation, Learner, TrainingResult
from metisfl_learner.adapters.kept_arrays import KeptArrays
from tests.support.waiting import HANG_SECONDS, until


class Recording:
    """A learner class that doubles `w`, counts in `steps`, and keeps the sum of its rounds' numbers."""

    def __init__(self) -> None:
        self.trainings: list[tuple[int, float, float]] = []
        """Round, the weight at the start, and the kept sum at the start."""
        self.finished: list[int] = []
        self.cancelled: list[int] = []
        self.failing: set[int] = set()
        self.blocked: set[int] = set()
        self.release = threading.Event()
        self.saves_in_evaluation = False
        recording = self

        class Doubling(Learner):
            train_examples, test_examples = 10, 5
            not_trainable = ("steps",)

            def __init__(self, context: Any) -> None:
                super().__init__(context)
                recording.context = context
                self.kept = KeptArrays(context, "personal-tensors", essential=True)

            def initial_weights(self) -> Any:
                return model(0)

            def train(self, weights: Any, task: Any) -> TrainingResult:
                (kept,) = self.kept.load([np.zeros(1)])
                recording.trainings.append((task.round, float(weights["w"][0]), float(kept[0])))
                while task.round in recording.blocked and not recording.release.wait(0.01):
                    if task.cancelled:
                        recording.cancelled.append(task.round)
                        task.report(0)
                if task.round in recording.failing:
                    raise RuntimeError("on purpose")
                trained = {"w": 2 * weights["w"], "steps": weights["steps"] + 1}
                if task.round > 1:
                    # As a framework does that trains in the memory of the arrays that it gets.
                    ctypes.memset(weights["w"].ctypes.data, 0, weights["w"].nbytes)
                self.kept.save([kept + task.round])
                recording.finished.append(task.round)
                return TrainingResult(trained, examples=10)

            def evaluate(self, weights: Any) -> Evaluation:
                (kept,) = self.kept.load([np.zeros(1)])
                if recording.saves_in_evaluation:
                    self.kept.save([kept])
                return Evaluation(5, {"w": float(weights["w"][0]), "kept": float(kept[0])})

        self.learner = Doubling

    async def has_finished(self, round_: int) -> None:
        await until(lambda: round_ in self.finished)


def model(value: float) -> dict[str, Any]:
    return {"w": np.full(1000, value, np.float32), "steps": np.zeros(1, np.float32)}


def settings(round_: int, learning_rate: float = 0.1) -> pb.Training:
    return pb.Training(epochs=1, batch_size=4, learning_rate=learning_rate, seed=round_)


def ask(controller: Any, round_: int, value: float, *, last: bool = False, name: str = "", **changed: Any) -> None:
    """Send the task of a round, whose version has this value."""
    controller.serve(round_ - 1, model(value), ("steps",))
    task = pb.Task(
        task_id=name or str(round_),
        kind=pb.TASK_KIND_TRAIN,
        round=round_,
        model_version=round_ - 1,
        evaluate=True,
        training=settings(round_, **changed),
        next_training=None if last else settings(round_ + 1),
    )
    controller.tasks.put_nowait(task)


async def uploaded(controller: Any) -> tuple[str, float, float]:
    received = await controller.next_receipted()
    views = controller.layout.views(np.frombuffer(bytes(received.content), np.uint8))
    assert np.ptp(views["w"]) == 0
    return received.header.task_id, float(views["w"][0]), float(views["steps"][0])


async def evaluated(controller: Any) -> tuple[int, float, float]:
    evaluation = (await controller.next_message()).evaluation
    metrics = {metric.name: metric.value for metric in evaluation.metrics}
    return evaluation.model_version, metrics["w"], metrics["kept"]


@pytest.fixture
def site() -> Any:
    recording = Recording()
    yield recording
    recording.release.set()


@pytest.mark.parametrize("task_comes_first", [False, True])
async def test_the_change_of_an_early_training_is_added_to_the_version(controller, attach, site, task_comes_first):
    site.blocked = {2} if task_comes_first else set()
    async with attach(controller.address, site.learner):
        ask(controller, 1, 1)
        assert await uploaded(controller) == ("1", 2, 1)
        if not task_comes_first:
            await site.has_finished(2)
        ask(controller, 2, 10)
        await controller.heartbeat(lambda beat: (beat.task_id, beat.activity) == ("2", pb.ACTIVITY_TRAINING))
        site.release.set()
        assert await uploaded(controller) == ("2", 10 + 2, 2)
        ask(controller, 3, 100, last=True)
        assert await uploaded(controller) == ("3", 100 + 12, 2)
        # Each version is evaluated with the state of its own round.
        assert [await evaluated(controller) for _ in range(3)] == [(0, 1, 0), (1, 10, 1), (2, 100, 3)]
    assert site.trainings == [(1, 1, 0), (2, 2, 1), (3, 12, 3)]


async def test_a_task_with_other_settings_is_trained_from_its_version(controller, attach, site):
    async with attach(controller.address, site.learner):
        ask(controller, 1, 1)
        await uploaded(controller)
        await site.has_finished(2)
        ask(controller, 2, 10, last=True, learning_rate=0.5)
        assert await uploaded(controller) == ("2", 20, 1)
    assert site.trainings == [(1, 1, 0), (2, 2, 1), (2, 10, 1)]


@pytest.mark.parametrize("on_disk", [False, True])
async def test_a_training_that_is_never_asked_for_leaves_no_state(controller, attach, site, tmp_path, on_disk):
    async with attach(controller.address, site.learner, state_dir=tmp_path if on_disk else None):
        ask(controller, 1, 1)
        await uploaded(controller)
        await site.has_finished(2)
        ask(controller, 3, 10, last=True)
        assert await uploaded(controller) == ("3", 20, 1)
    assert site.trainings[-1] == (3, 10, 1)


async def test_a_restarted_learner_repeats_a_round_although_it_has_trained_the_next(controller, attach, site, tmp_path):
    async with attach(controller.address, site.learner, state_dir=tmp_path):
        for round_ in (1, 2, 3):
            ask(controller, round_, 1)
            await uploaded(controller)
        await site.has_finished(4)
    await controller.stop()
    await controller.start()
    async with attach(controller.address, site.learner, state_dir=tmp_path):
        ask(controller, 3, 10, name="again", last=True)
        assert await uploaded(controller) == ("again", 20, 1)
    assert site.trainings[-1] == (3, 10, 1 + 2)


@pytest.mark.parametrize("end", ["discard", "evaluate", "stop"])
async def test_an_early_training_is_cancelled(controller, attach, site, end):
    site.blocked = {2}
    async with attach(controller.address, site.learner) as session:
        ask(controller, 1, 1)
        await uploaded(controller)
        await evaluated(controller)
        await until(lambda: len(site.trainings) == 2)
        if end == "discard":
            ask(controller, 2, 10)
            await controller.heartbeat(lambda beat: (beat.task_id, beat.activity) == ("2", pb.ACTIVITY_TRAINING))
            controller.tasks.put_nowait(pb.Task(task_id="2", kind=pb.TASK_KIND_DISCARD))
        elif end == "evaluate":
            controller.serve(1, model(10), ("steps",))
            controller.tasks.put_nowait(pb.Task(task_id="last", kind=pb.TASK_KIND_EVALUATE, model_version=1))
            assert await evaluated(controller) == (1, 10, 1)
        else:
            controller.tasks.put_nowait(pb.Task(kind=pb.TASK_KIND_STOP))
            await asyncio.wait_for(session, HANG_SECONDS)
        await until(lambda: site.cancelled == [2])
    assert len(controller.uploads) == 1


async def test_the_error_of_an_early_training_is_reported_for_its_task(controller, attach, site):
    site.failing = {2}
    async with attach(controller.address, site.learner):
        ask(controller, 1, 1)
        await uploaded(controller)
        await evaluated(controller)
        ask(controller, 2, 10)
        assert await evaluated(controller) == (1, 10, 1)
        assert (await controller.next_message()).failure.task_id == "2"
        ask(controller, 3, 100, last=True)
        assert await uploaded(controller) == ("3", 200, 1)


async def test_an_early_training_outlives_the_controller(controller, attach, site):
    async with attach(controller.address, site.learner):
        await controller.next_ready()
        ask(controller, 1, 1)
        await uploaded(controller)
        await site.has_finished(2)
        await controller.stop()
        await controller.start()
        ready = await controller.next_ready()
        assert (list(ready.held_tasks), ready.running_task) == (["1"], "")
        controller.tasks.put_nowait(pb.Task(task_id="1", kind=pb.TASK_KIND_RESEND))
        assert await uploaded(controller) == ("1", 2, 1)
        ask(controller, 2, 10, last=True)
        assert await uploaded(controller) == ("2", 12, 2)
    assert len(site.trainings) == 2


async def test_state_that_an_evaluation_saves_too_late_causes_a_warning(controller, attach, site, caplog):
    site.saves_in_evaluation = True
    async with attach(controller.address, site.learner):
        for round_ in (1, 2, 3):
            ask(controller, round_, 1, last=round_ == 3)
            await uploaded(controller)
    assert "lacks what evaluate() has changed in the personal-tensors" in caplog.text
    assert [kept for _, _, kept in site.trainings] == [0, 1, 3]
