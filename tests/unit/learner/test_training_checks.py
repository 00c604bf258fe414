"""Warnings about trainings that did not do what their task asked for, and about names of metrics."""

from dataclasses import replace

import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.training import TrainingSettings
from metisfl_learner.adapters.common import metric_names
from metisfl_learner.checks.training_checks import observed_task
from metisfl_learner.tasks import execution
from metisfl_learner.tasks.local import local_steps
from metisfl_learner.updates.results import ReceivedModel
from metisfl_learner.user_code.checks import LearnerError, RaisedError
from tests.conformance.rounds import context, tasks
from tests.support.faults import accepting, stops
from tests.support.last_value import LastValue, OwnLoop


@pytest.mark.parametrize(
    ("kind", "settings", "expected"),
    [
        (LastValue, {"proximal_mu": 0.1}, []),
        (LastValue, {"learning_rate": 0.0}, ["NoStepTaken"]),
        (OwnLoop, {}, []),
        (OwnLoop, {"proximal_mu": 0.1}, ["TermNotApplied"]),
    ],
)
def test_a_task_says_what_was_not_done(kind, settings, expected):
    prepared = execution.prepare("test", kind, accepting(context(), "TermNotApplied"))
    task = pb.Task(round=1, training=TrainingSettings.of(replace(tasks()[0], **settings)).message())
    local_steps(task, prepared).train(ReceivedModel(prepared.layout.allocate(), None), None)
    assert list(prepared.context.warnings.messages) == expected


def test_each_term_must_be_read():
    with (
        stops("TermNotApplied", r"without SCAFFOLD's correction: train\(\) never read task.correction"),
        observed_task(context(), replace(tasks()[0], proximal_mu=0.1, correction={})) as task,
    ):
        assert task.proximal_mu == 0.1


def test_a_loop_that_ignores_a_term_gets_no_second_attempt():
    prepared = execution.prepare("test", OwnLoop, context())
    task = pb.Task(round=1, training=TrainingSettings.of(replace(tasks()[0], proximal_mu=0.1)).message())
    with pytest.raises(LearnerError, match=r"^TermNotApplied: ") as raised:
        local_steps(task, prepared).train(ReceivedModel(prepared.layout.allocate(), None), None)
    assert not isinstance(raised.value, RaisedError)


@pytest.mark.parametrize(
    ("names", "expected"),
    [
        (["top-5 accuracy", "3d"], ["top_5_accuracy", "_3d"]),
        (["ER+", "ER-", "a b"], ["ER_plus", "ER_minus", "a_b"]),
        (["val/loss", "val_loss"], ["val_slash_loss", "val_loss"]),
        (["é", "ü"], ["ue9", "ufc"]),
    ],
)
def test_no_metric_replaces_another(notes, names, expected):
    found = metric_names({name: number for number, name in enumerate(names)})
    assert found == {name: number for number, name in enumerate(expected)}
    assert ("would have the same name" in notes.text) == (names[1] != "3d")


def test_metrics_that_cannot_be_told_apart_are_refused():
    with pytest.raises(ValueError, match="'5', '_5' cannot get different names"):
        metric_names({"5": 1, "_5": 2})
