"""The steps of a task, and what follows from their errors."""

from dataclasses import replace
from unittest.mock import Mock

import numpy as np
import pytest
import torch

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl_learner import Evaluation, Learner, TrainingResult
from metisfl_learner.adapters.buffers import buffers
from metisfl_learner.adapters.torch import TorchLearner
from metisfl_learner.learner import TaskCancelled
from metisfl_learner.tasks.execution import prepare
from metisfl_learner.tasks.failures import failure_of
from metisfl_learner.tasks.local import local_steps
from metisfl_learner.updates.results import ReceivedModel
from metisfl_learner.user_code.checks import DivergedError, LearnerError, OutOfBudgetError, RaisedError

TASK = pb.Task(kind=pb.TASK_KIND_TRAIN, round=4, training=pb.Training(epochs=1, batch_size=2, learning_rate=0.1))


class Counting(Learner):
    train_examples, test_examples, trainings = 4, 0, 0

    def initial_weights(self):
        return {"w": np.zeros(2, np.float32)}

    def train(self, weights, task):
        self.trainings += 1
        return TrainingResult(weights, examples=4)

    def evaluate(self, weights):
        raise NotImplementedError


@pytest.fixture
def steps(make_context):
    return local_steps(TASK, prepare("mine:Counting", Counting, make_context()))


def test_a_task_that_was_cancelled_during_its_charge_is_not_trained(steps):
    received = ReceivedModel(steps.initialise().content.buffers[0])
    steps.train(received, None)
    steps.progress.cancel()
    with pytest.raises(TaskCancelled):
        steps.train(received, None)
    assert steps.prepared.learner.trainings == 1


class LoadingOnce(Counting):
    """It loads the weights when it evaluates them, and crashes after 7 of the 20 steps of its first training."""

    test_examples = 1

    def evaluate(self, weights):
        self.w = weights["w"].copy()
        return Evaluation(1, {"loss": 1.0})

    def train(self, weights, task):
        self.trainings += 1
        for step in range(20):
            if (self.trainings, step) == (1, 7):
                raise ValueError("a file is damaged")
            self.w += 1
        return TrainingResult({"w": self.w}, examples=4)


def test_a_second_attempt_starts_from_the_weights_of_the_task(make_context):
    task = pb.Task(kind=TASK.kind, round=4, training=TASK.training, evaluate=True)
    steps = local_steps(task, prepare("mine:LoadingOnce", LoadingOnce, make_context()))
    received = ReceivedModel(steps.initialise().content.buffers[0])
    steps.evaluate(received.model)
    assert steps.prepared.weights(steps.fit(received, None).model)["w"].tolist() == [20, 20]
    assert "TaskRepeated" in steps.prepared.context.warnings.messages


def test_what_an_adapter_has_refused_gets_no_second_attempt(make_context):
    class Refused(Counting):
        def train(self, weights, task):
            self.trainings += 1
            buffers(weights, ["unknown"])

    steps = local_steps(TASK, prepare("mine:Refused", Refused, make_context()))
    with pytest.raises(RaisedError, match="not_trainable has 'unknown'"):
        steps.train(ReceivedModel(steps.initialise().content.buffers[0]), None)
    assert steps.prepared.learner.trainings == 1


@pytest.mark.parametrize(
    ("error", "before", "after", "fatal"),
    [
        (RaisedError("x"), 1, 2, False),
        (RaisedError("x"), 2, 3, True),
        (TaskCancelled(), 2, 3, True),
        (DivergedError("x"), 2, 2, False),
        (OutOfBudgetError("x"), 2, 2, False),
        (LearnerError("x"), 0, 0, True),
    ],
)
def test_a_learner_ends_after_an_unusable_result_or_three_exceptions(steps, error, before, after, fatal):
    failure = failure_of(steps, error, before, share_text=True)
    assert (failure.in_a_row, failure.fatal is not None) == (after, fatal)
    assert failure.budget_spent == isinstance(error, OutOfBudgetError)


def test_a_learner_can_continue_after_exceptions_but_not_after_an_unusable_result(steps):
    steps.prepared.learner.continues_after_failures = True
    assert failure_of(steps, RaisedError("x"), 5, share_text=True).fatal is None
    assert failure_of(steps, LearnerError("x"), 0, share_text=True).fatal is not None


@pytest.mark.parametrize(("share_text", "private"), [(True, False), (False, False), (True, True)])
def test_the_text_of_an_exception_is_sent_only_if_it_is_shared_and_training_is_not_private(steps, share_text, private):
    context = replace(steps.prepared.context, private_training=private)
    error = RaisedError("train() raised ValueError: patient 17")
    error.__cause__ = ValueError("patient 17")
    steps = replace(steps, prepared=replace(steps.prepared, context=context))
    message = failure_of(steps, error, 0, share_text=share_text).message
    assert ("patient 17" in message) == (share_text and not private)
    assert "ValueError" in message
    assert message.endswith("(task of round 4)")


class Linear(TorchLearner):
    def __init__(self, context):
        super().__init__(context, torch.nn.Linear(2, 2), train=(torch.eye(2), torch.arange(2)))


def test_a_trained_model_takes_the_memory_of_the_received_one_only_if_nothing_needs_that(steps, make_context):
    plain = local_steps(TASK, prepare("mine:Linear", Linear, make_context()))
    received = ReceivedModel(plain.initialise().content.buffers[0])
    expected = plain.train(received, None).content.buffers[0].tobytes()

    assert plain.may_overwrite_received
    assert plain.train(received, None, lambda _: received.model).content.buffers[0].tobytes() == expected
    assert not steps.may_overwrite_received, "its train() returns the received arrays"
    assert not replace(plain, gate=Mock(allows_fine_tuning=False)).may_overwrite_received
