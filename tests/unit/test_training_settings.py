"""Every training setting reaches the learner's code, also behind an aggregator."""

from dataclasses import fields
from types import SimpleNamespace

import pytest

from metisfl.api.requests import RoundRequest
from metisfl.federation.terms import training_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.spec.training import TrainingSpec
from metisfl.wire.training import TrainingSettings
from metisfl_controller.conductor.requests.requested_round import RequestedRound
from metisfl_learner.aggregator.requests import training_request
from metisfl_learner.learner import Progress, TrainingTask
from metisfl_learner.tasks import execution

SETTINGS = {field.name for field in fields(TrainingSettings)}


def test_every_type_on_the_way_declares_the_same_settings():
    assert set(TrainingSpec.model_fields) == SETTINGS
    assert set(pb.Training.DESCRIPTOR.fields_by_name) == SETTINGS
    assert set(RoundRequest.model_fields) >= SETTINGS
    assert {field.name for field in fields(TrainingTask)} >= SETTINGS


def received(task):
    learner = SimpleNamespace(description=SimpleNamespace(train_examples=100))
    return execution._training(learner, task, Progress())


@pytest.mark.parametrize("name", sorted(SETTINGS - {"seed"}))
def test_a_field_of_the_spec_reaches_learners_directly_and_behind_an_aggregator(name):
    value = "7" if isinstance(TrainingSpec.model_fields[name].default, str) else 7
    spec = TrainingSpec().model_copy(update={name: value})
    direct = received(pb.Task(round=3, training=training_of(spec, seed=11).message()))

    query = training_request("uid", {}, direct, 0.0, evaluate=False).model_dump(mode="json", by_alias=True)
    task = pb.Task()
    RequestedRound(RoundRequest.model_validate(query), deadline_at=0.0).fill(task)

    for training in (direct, received(task)):
        assert (getattr(training, name), training.round, training.seed) == (7, 3, 11)


def test_the_seeds_of_tasks_increase_and_are_not_shared_between_runs():
    seeds = (None, 0, 1, 2, 2**31 - 1)
    runs = [[training_of(TrainingSpec(seed=seed), round).seed for round in range(1, 101)] for seed in seeds]
    assert runs[0] == list(range(1, 101))
    assert all(run == sorted(run) for run in runs)
    assert len(set().union(*runs)) == 500
