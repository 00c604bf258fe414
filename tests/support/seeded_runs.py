"""Trains a learner for one round as a site does, in a federation with `training.seed`."""

import numpy as np

from metisfl import logs
from metisfl.federation.terms import training_of
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.spec.training import TrainingSpec
from metisfl_learner.learner import Progress
from metisfl_learner.tables.access import TableAccess
from metisfl_learner.tasks import execution
from metisfl_learner.terms import Terms
from metisfl_learner.updates.results import ReceivedModel


def context_with(seed, *, fixed_seeds=True, partition=0):
    place = pb.Partition(index=partition, count=2)
    terms = Terms.of(pb.JoinResponse(codec=model_pb2.CODEC_FLOAT32, partition=place, seed=seed))
    log, tables = logs.logger("test"), TableAccess()
    return execution.context_of(terms, log, tables, state_dir=None, fixed_seeds=fixed_seeds, parameters={})


def one_round(create, seed, start=None, round=1, **site):
    """The bytes of the learner's initial model, and of the model that it trains from those or from `start`."""
    prepared = execution.prepare("test:Learner", create, context_with(seed, **site))
    initial = prepared.layout.pack(prepared.learner.initial_weights()).tobytes()
    model = prepared.layout.allocate()
    model[:] = np.frombuffer(start or initial, np.uint8)
    settings = training_of(TrainingSpec.model_validate({"seed": seed, "batchSize": 4}), round)
    task = pb.Task(round=round, training=settings.message())
    return initial, execution.fit(prepared, task, ReceivedModel(model, None), Progress()).model.tobytes()


def check_seed_decides(create):
    initial, trained = one_round(create, seed=0)
    assert one_round(create, seed=0) == (initial, trained)
    other_initial, other_trained = one_round(create, seed=1, start=initial)
    assert other_initial != initial
    assert other_trained != trained
