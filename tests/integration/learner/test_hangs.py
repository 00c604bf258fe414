"""Code that goes on with a cancelled task: the learner says so, waits for it, and ends when that takes too long."""

import asyncio
import threading
from pathlib import Path
from typing import Any

import grpc
import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner import Evaluation, Learner, TrainingResult
from metisfl_learner.exits import ExitCode, FatalError
from tests.support import pauses
from tests.support.waiting import HANG_SECONDS, until

HANGING = """
import ctypes, pathlib, threading
import numpy as np
from metisfl_learner import Evaluation, Learner, TrainingResult

def hang(how):
    pathlib.Path(__file__).with_name("hanging").touch()
    if how == "python":
        while True:
            pass
    if how == "lock":
        lock = threading.Lock()
        lock.acquire()
        lock.acquire()
    ctypes.CDLL(None).sleep(600)

class Mine(Learner):
    train_examples = 10
    test_examples = 5
    asked = 0

    def initial_weights(self):
        self.asked += 1
        if self.asked > 1:
            hang("lock")
        return {"w": np.zeros(4, np.float32)}

    def train(self, weights, task):
        hang("python")

    def evaluate(self, weights):
        hang("c")
"""
WITHOUT_PAUSES = f"import runpy; runpy.run_path({pauses.__file__!r}, run_name='__main__')"
# The learner is unresponsive from the end of the lease until it exits, and a heartbeat must fall into that time.
HASTE = {"parameters": {"cancelSeconds": "3"}, "lease": pb.Lease(seconds=1)}
TRAINING = pb.Training(epochs=1, batch_size=4, learning_rate=0.1, seed=1)


def order(kind: pb.TaskKind.ValueType, task_id: str = "t") -> pb.Task:
    return pb.Task(task_id=task_id, kind=kind, round=1, training=TRAINING)


@pytest.mark.parametrize(
    ("kind", "method"),
    [
        (pb.TASK_KIND_TRAIN, "train"),
        (pb.TASK_KIND_EVALUATE, "evaluate"),
        (pb.TASK_KIND_INITIALISE, "initial_weights"),
    ],
    ids=["train(), in Python", "evaluate(), in C", "initial_weights(), at a lock"],
)
async def test_code_that_ignores_its_cancellation_ends_the_learner_with_the_location_where_it_hangs(
    controller: Any, launch: Any, tmp_path: Path, kind: Any, method: str
) -> None:
    controller.terms = HASTE
    controller.serve(0, {"w": np.zeros(4, np.float32)})
    process = launch(controller.address, "mine:Mine", WITHOUT_PAUSES + HANGING)
    controller.tasks.put_nowait(order(kind))
    await until(lambda: (tmp_path / "hanging").exists())
    assert all(beat.activity != pb.ACTIVITY_UNRESPONSIVE for beat in controller.heartbeats)
    controller.tasks.put_nowait(order(pb.TASK_KIND_DISCARD))
    controller.tasks.put_nowait(order(pb.TASK_KIND_TRAIN, "next"))
    await controller.heartbeat(lambda beat: (beat.activity, beat.task_id) == (pb.ACTIVITY_UNRESPONSIVE, "next"))
    leave = await controller.next_leave()
    status, output = await process.finish()
    assert status == 7
    assert leave.error.startswith(f"mine:Mine.{method}() hangs (mine.py, line ")
    assert "in hang): it began" in leave.error
    assert leave.error in output
    noticed, ended = output.split(f"mine:Mine.{method}() hangs. It is at:", 1)
    for part in (noticed, ended):
        assert f"in {method}\n" in part, "the stack is in the log"
        assert "in hang\n" in part


class Patient(Learner):
    """Training waits in round 1, and cannot notice that it is cancelled."""

    train_examples = test_examples = 10
    begun: threading.Event
    go_on: threading.Event

    def initial_weights(self) -> Any:
        return {"w": np.zeros(4, np.float32)}

    def train(self, weights: Any, task: Any) -> TrainingResult:
        if task.round == 1:
            self.begun.set()
            assert self.go_on.wait(HANG_SECONDS)
        return TrainingResult({"w": weights["w"] + 1}, examples=10)

    def evaluate(self, weights: Any) -> Evaluation:
        return Evaluation(10, {})


@pytest.fixture
def patient() -> Any:
    class Fresh(Patient):
        begun, go_on = threading.Event(), threading.Event()

    yield Fresh
    Fresh.go_on.set()


async def test_code_that_returns_in_time_takes_the_next_task(controller: Any, attach: Any, patient: Any) -> None:
    controller.terms = {"parameters": {"cancelSeconds": str(HANG_SECONDS)}, "lease": pb.Lease(seconds=1)}
    controller.serve(0, {"w": np.zeros(4, np.float32)})
    async with attach(controller.address, patient) as session:
        controller.tasks.put_nowait(order(pb.TASK_KIND_TRAIN))
        assert await asyncio.to_thread(patient.begun.wait, HANG_SECONDS)
        controller.tasks.put_nowait(order(pb.TASK_KIND_DISCARD))
        await controller.heartbeat(lambda beat: beat.activity == pb.ACTIVITY_UNRESPONSIVE)
        following = order(pb.TASK_KIND_TRAIN, "next")
        following.round = 2
        controller.tasks.put_nowait(following)
        await controller.heartbeat(lambda beat: (beat.activity, beat.task_id) == (pb.ACTIVITY_UNRESPONSIVE, "next"))
        patient.go_on.set()
        assert (await controller.next_receipted()).header.task_id == "next"
        await controller.activities(pb.ACTIVITY_UNRESPONSIVE, pb.ACTIVITY_TRAINING, pb.ACTIVITY_IDLE)
        assert not session.done()


async def test_code_that_hangs_while_the_learner_starts_over_ends_it_as_well(
    controller: Any, attach: Any, patient: Any
) -> None:
    controller.terms = HASTE
    controller.serve(0, {"w": np.zeros(4, np.float32)})
    async with attach(controller.address, patient) as session:
        controller.tasks.put_nowait(order(pb.TASK_KIND_TRAIN))
        assert await asyncio.to_thread(patient.begun.wait, HANG_SECONDS)
        await controller.stop()
        controller.terms = {**HASTE, "partition": pb.Partition(index=1, count=2)}
        controller.tasks_refusals = [(grpc.StatusCode.UNAUTHENTICATED, "unknown lease")]
        await controller.start()
        with pytest.raises(FatalError, match=r"Fresh.train\(\) hangs") as error:
            await asyncio.wait_for(session, HANG_SECONDS)
        assert error.value.code is ExitCode.UNRESPONSIVE
