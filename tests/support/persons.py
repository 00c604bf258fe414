"""Checks of unit Person that hold for every adapter."""

import json

import numpy as np

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl_learner import TrainingTask
from metisfl_learner.context.persons import ROWS_PER_STEP, Persons
from metisfl_learner.private_training import PrivateTraining
from metisfl_learner.terms import Terms


def person_terms(table=None, *, persons=True, uid="first", noise=0.0, epsilon=3, **fields):
    budget = pb.DifferentialPrivacy(epsilon=epsilon, delta=1e-5, clip_norm=1, noise_multiplier=noise, persons=persons)
    declared = {"table": json.dumps(table), "stable_split": True} if table else {}
    return Terms.of(
        pb.JoinResponse(
            codec=model_pb2.CODEC_FLOAT32,
            federation_uid=uid,
            partition=pb.Partition(count=1),
            differential_privacy=budget,
            **declared,
            **fields,
        )
    )


def step_sum(learner, ids, *, clip=1.0, noise=0.0, rate=1.0):
    """The sum of the gradients in one step of plain SGD, as a flat array. `ids`: None for unit Example."""
    start = {name: np.array(array) for name, array in learner.initial_weights().items()}
    persons = None if ids is None else Persons(ids)
    privacy = PrivateTraining(len(persons or range(learner.train_examples)), rate, 1, clip, noise, persons)
    task = TrainingTask(round=1, epochs=1, batch_size=privacy.examples, learning_rate=1, seed=1, privacy=privacy)
    trained = learner.train(start, task).weights
    assert privacy.knew_persons
    assert privacy.was_followed(1)
    changes = [(start[name].astype(np.float64) - trained[name]).ravel() for name in start if name != "t_"]
    return privacy.expected_batch_size * np.concatenate(changes)


def clipped_sum(gradients, ids, clip):
    """The oracle, in float64."""
    means = [np.asarray(gradients, np.float64)[ids == each].mean(axis=0) for each in np.unique(ids)]
    return sum(mean * clip / max(clip, np.linalg.norm(mean)) for mean in means)


def check_persons(linear, precision=1e-5):
    """`linear(x)`: a learner with zero weights, in which the gradient of each row is that row of `x`."""
    random = np.random.default_rng(0)
    ids = random.permutation(np.repeat(np.arange(70), [*[1, 2, 3] * 23, ROWS_PER_STEP]))
    x = (random.normal(size=(len(ids), 400)) * 10 ** random.uniform(-3, 1, 70)[ids, None]).astype(np.float32)
    expected, found = clipped_sum(x, ids, 0.7), step_sum(linear(x), ids, clip=0.7)
    assert np.linalg.norm(found - expected) <= precision * np.linalg.norm(expected)

    def moved_by(rows):
        more = linear(np.concatenate([rows.astype(np.float32), x]))
        return np.linalg.norm(step_sum(more, np.concatenate([np.full(len(rows), 99), ids]), clip=0.7) - found) / 0.7

    assert abs(moved_by(random.normal(1000, 10, (50, 400))) - 1) <= 10 * precision
    broken = np.ones((3, 400))
    broken[1, 5] = np.nan
    assert moved_by(broken) <= 10 * precision
    for rate, exact in ((1, expected), (1e-12, 0)):
        assert abs((step_sum(linear(x), ids, clip=0.7, noise=2, rate=rate) - exact).std() / 1.4 - 1) < 0.25
