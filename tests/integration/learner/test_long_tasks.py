"""A learner reports the progress of long tasks, and keeps its work while the controller is away."""

import asyncio
import threading
import time
from functools import partial, partialmethod

import grpc
import numpy as np
import pytest

from metisfl.backoff import Backoff
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.sites.outcome import FINISHING_FILE
from metisfl_learner import Evaluation, Learner, TrainingResult
from metisfl_learner.connection import retry
from metisfl_learner.connection.client import GrpcClient
from metisfl_learner.privacy.gate import Gate
from metisfl_learner.session import loop, task_runner
from tests.support.waiting import HANG_SECONDS, until

MODEL = {"w": np.zeros(2**19, np.float32)}
"""Its upload has two chunks."""


def training(**fields):
    settings = pb.Training(epochs=1, batch_size=4, learning_rate=0.1)
    return pb.Task(task_id="t", kind=pb.TASK_KIND_TRAIN, round=1, training=settings, **fields)


@pytest.fixture
def held(controller):
    """A class of learners whose methods report their progress, and then wait for the test."""

    class Held(Learner):
        train_examples = test_examples = 10
        go_on = threading.Semaphore(0)

        def initial_weights(self):
            return MODEL

        def evaluate(self, weights):
            self.context.report(0.25)
            self.go_on.acquire()
            return Evaluation(10, {})

        def train(self, weights, task):
            task.report()
            self.go_on.acquire()
            return TrainingResult({"w": weights["w"] + 1}, examples=10)

        def federation_ended(self, reason):
            self.go_on.acquire()

    controller.serve(0, MODEL)
    yield Held
    Held.go_on.release(10)


@pytest.fixture
def skipped(monkeypatch):
    """A list of seconds that are added to the session's clock."""
    seconds = []
    monkeypatch.setattr(loop, "Retries", partial(retry.Retries, clock=lambda: time.monotonic() + sum(seconds)))
    monkeypatch.setattr(retry, "BACKOFF", Backoff(0.01, 0.05))
    return seconds


@pytest.mark.parametrize(("hides", "expected"), [(False, 0.25), (True, 0)])
async def test_each_activity_reports_its_own_progress(controller, attach, held, monkeypatch, hides, expected):
    monkeypatch.setattr(Gate, "hides_fractions", hides)
    controller.receipts_kept_back = 1
    async with attach(controller.address, held):
        controller.tasks.put_nowait(training(evaluate=True))
        for activity, fraction in ((pb.ACTIVITY_EVALUATING, expected), (pb.ACTIVITY_TRAINING, 0)):
            wanted = pb.Heartbeat(activity=activity, task_id="t", progress=fraction, advanced=True)
            await controller.heartbeat(wanted.__eq__)
            held.go_on.release()
        await controller.heartbeat(lambda beat: (beat.activity, beat.progress) == (pb.ACTIVITY_UPLOADING, 1))
        assert sum(beat.advanced for beat in controller.heartbeats) == 2


async def test_a_training_survives_hours_without_a_controller(controller, attach, held, skipped, monkeypatch, caplog):
    monkeypatch.setattr(loop.Session, "__init__", partialmethod(loop.Session.__init__, first_connect_seconds=300))
    caplog.set_level("DEBUG", "test")
    async with attach(controller.address, held, connect_deadline_seconds=86_400):
        await controller.next_ready()
        controller.tasks.put_nowait(training())
        await controller.activities(pb.ACTIVITY_TRAINING)
        skipped.append(3 * 3600)
        await controller.stop()
        await until(lambda: caplog.text.count("not connected") > 3)
        await controller.start()
        assert (await controller.next_ready()).running_task == "t"
        held.go_on.release()
        assert (await controller.next_receipted()).header.task_id == "t"
    said = [record.getMessage()[:13] for record in caplog.records if record.levelname != "DEBUG"]
    assert said.count("not connected") == 1


async def test_a_training_survives_an_urgent_renewal_of_the_certificate(controller, attach, held, monkeypatch):
    due = asyncio.Semaphore(0)
    monkeypatch.setattr(GrpcClient, "renewal_due", lambda _: due.acquire())
    monkeypatch.setattr(GrpcClient, "renewal_urgent", True)
    async with attach(controller.address, held):
        await controller.next_ready()
        controller.tasks.put_nowait(training())
        await controller.activities(pb.ACTIVITY_TRAINING)
        due.release()
        assert (await controller.next_ready()).running_task == "t"
        held.go_on.release()
        assert (await controller.next_receipted()).header.task_id == "t"


async def test_loading_does_not_count_towards_the_limit_for_connecting(controller, attach, held, skipped):
    class Loading(held):
        def __init__(self, context):
            super().__init__(context)
            skipped.append(33 * 60)

    controller.tasks_refusals = [(grpc.StatusCode.UNAUTHENTICATED, "unknown lease")]
    async with attach(controller.address, Loading, connect_deadline_seconds=300):
        assert (await controller.next_ready()).lease_id == "lease-2"
    assert len(skipped) == 1, "the data is loaded once"


async def test_a_file_shows_that_code_runs_after_the_end(controller, attach, held, tmp_path):
    async with attach(controller.address, held, state_dir=tmp_path) as session:
        controller.tasks.put_nowait(pb.Task(kind=pb.TASK_KIND_STOP))
        await until((tmp_path / FINISHING_FILE).exists)
        held.go_on.release()
        await session
    assert not (tmp_path / FINISHING_FILE).exists()


async def test_code_that_hangs_after_the_end_is_given_up(controller, attach, held, tmp_path, monkeypatch, caplog):
    finishing = task_runner.TaskRunner._finishing

    def with_short_limit(runner, what):
        # The wait for the learner's thread, which must not expire, has the same constant and is over by now.
        monkeypatch.setattr(task_runner, "END_SECONDS", 0)
        return finishing(runner, what)

    monkeypatch.setattr(task_runner.TaskRunner, "_finishing", with_short_limit)
    monkeypatch.setattr(task_runner, "publish_seconds", lambda parameters: 0.2)
    async with attach(controller.address, held, state_dir=tmp_path) as session:
        controller.tasks.put_nowait(pb.Task(kind=pb.TASK_KIND_STOP))
        await asyncio.wait_for(session, HANG_SECONDS)
    assert "took more than 0.2 s; raise parameter cancelSeconds" in caplog.text
    assert not (tmp_path / FINISHING_FILE).exists()
