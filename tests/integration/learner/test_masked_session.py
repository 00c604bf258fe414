"""Whatever tasks a controller sends, a learner that masks its updates sends nothing that it trained in the clear."""

import asyncio
import threading
from typing import Any

import grpc
import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner import Evaluation, Learner, LearnerContext, TrainingResult
from metisfl_learner.exits import FatalError
from metisfl_learner.tasks import execution
from tests.integration.learner.session_tasks import contents, train
from tests.support.waiting import HANG_SECONDS


class InPlace(Learner):
    """Like the adapters for frameworks, it has one model, which training changes."""

    train_examples = test_examples = 10

    def __init__(self, context: LearnerContext) -> None:
        super().__init__(context)
        self.model = {"w": np.zeros(5, np.float32)}

    def initial_weights(self) -> Any:
        return self.model

    def train(self, weights: Any, task: Any) -> TrainingResult:
        self.model["w"][:] = weights["w"] + 1
        return TrainingResult(self.model, examples=10)

    def evaluate(self, weights: Any) -> Evaluation:
        return Evaluation(10, {})


@pytest.fixture(autouse=True)
def masks(controller: Any) -> None:
    controller.terms = {"secure_aggregation": pb.SecureAggregation(clipping_range=8)}
    controller.serve(0, {"w": np.zeros(5, np.float32)})


async def test_the_initial_model_is_that_of_before_any_training(controller: Any, attach: Any) -> None:
    """A controller that has lost its state asks for it again."""
    async with attach(controller.address, InPlace):
        controller.tasks.put_nowait(train("t", 0))
        await controller.activities(pb.ACTIVITY_UPLOADING)
        controller.tasks.put_nowait(pb.Task(task_id="init", kind=pb.TASK_KIND_INITIALISE))
        assert not contents(controller, await controller.next_receipted())["w"].any()


async def test_an_evaluator_does_not_train(controller: Any, attach: Any) -> None:
    """It has no masks, and the controller says who is one."""
    controller.terms = {"evaluator": True}
    async with attach(controller.address, InPlace):
        controller.tasks.put_nowait(train("t", 0, evaluate=True))
        assert "joined as an evaluator" in (await controller.next_message()).failure.message
    assert controller.uploads == []


async def test_a_result_belongs_to_the_task_that_continued_it_at_the_last_moment(
    controller: Any, attach: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    trained, continued, real = threading.Event(), threading.Event(), execution.encode

    def encode_and_wait(*arguments: Any, **options: Any) -> execution.Result:
        result = real(*arguments, **options)
        trained.set()
        continued.wait(HANG_SECONDS)
        return result

    monkeypatch.setattr(execution, "encode", encode_and_wait)
    async with attach(controller.address, InPlace):
        controller.tasks.put_nowait(train("old", 0))
        assert await asyncio.to_thread(trained.wait, HANG_SECONDS)
        controller.tasks.put_nowait(train("new", 0, continues="old"))
        while (await controller.next_message()).masking.task_id != "new":
            pass
        continued.set()
        await controller.activities(pb.ACTIVITY_UPLOADING)
    assert {beat.task_id for beat in controller.heartbeats if beat.activity == pb.ACTIVITY_UPLOADING} == {"new"}


async def restart(controller: Any, **terms: Any) -> None:
    await controller.stop()
    controller.terms = terms
    controller.tasks_refusals = [(grpc.StatusCode.UNAUTHENTICATED, "unknown lease")]
    await controller.start()


async def test_a_learner_ends_if_its_controller_returns_without_masks(controller: Any, attach: Any) -> None:
    async with attach(controller.address, InPlace) as session:
        await controller.next_ready()
        await restart(controller)
        with pytest.raises(FatalError, match="masked before"):
            await asyncio.wait_for(session, HANG_SECONDS)


async def test_a_model_in_a_global_variable_is_not_sent_trained_to_a_new_federation(
    controller: Any, attach: Any
) -> None:
    shared = {"w": np.zeros(5, np.float32)}

    class Global(InPlace):
        def __init__(self, context: LearnerContext) -> None:
            super().__init__(context)
            self.model = shared

    async with attach(controller.address, Global):
        await controller.next_ready()
        controller.tasks.put_nowait(train("t", 0))
        await controller.activities(pb.ACTIVITY_UPLOADING)
        await restart(controller, **controller.terms, federation_uid="new")
        await controller.next_ready()
        controller.tasks.put_nowait(pb.Task(task_id="init", kind=pb.TASK_KIND_INITIALISE))
        assert not contents(controller, await controller.next_receipted())["w"].any()
