"""A site with shared noise, without a controller, and the check that holds for every adapter."""

from dataclasses import replace

import numpy as np

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.proto.v1 import model_pb2
from metisfl.shared_noise import SharedStep
from metisfl_learner.tasks.execution import prepare
from metisfl_learner.tasks.local import local_context, local_steps
from metisfl_learner.terms import Terms
from metisfl_learner.updates.results import ReceivedModel


def shared_terms(min_contributors=3, **noise):
    noise = {"epsilon": 1e12, "delta": 1e-5, "clip_norm": 0.5, "colluders": 1} | noise
    masks = {"min_contributors": min_contributors, "clipping_range": 8} if min_contributors else None
    return Terms.of(
        pb.JoinResponse(codec=model_pb2.CODEC_FLOAT32, secure_aggregation=masks, differential_privacy=noise)
    )


def trained(create, folder, step, weights=None, batch_size=8, **noise):
    """The prepared learner and its result. `create`: makes the learner from its context."""
    terms = shared_terms(**{"noise_multiplier": step.noise_multiplier} | noise)
    prepared = prepare("test:Class", create, local_context(terms, {}), terms.transport)
    training = {"steps": 1, "batch_size": batch_size, "learning_rate": step.learning_rate}
    task = pb.Task(task_id="t", round=1, training=training, privacy={"rounds": 1, "shared": step.message()})
    steps, model = local_steps(task, prepared, (terms, folder)), prepared.pack("test", weights or prepared.untrained)
    return prepared, steps.train(ReceivedModel(model), steps.charge())


def check_share(linear, x, folder, persons=None):
    """`linear(context)`: a learner with one tensor, in which the gradient of each example is its row of `x`."""

    def create(context):
        context.set_persons(persons, [])
        return linear(context)

    units = x if persons is None else np.array([x[persons == each].mean(axis=0) for each in np.unique(persons)])
    expected = (units / np.maximum(np.linalg.norm(units, axis=1, keepdims=True), 0.5)).sum(axis=0)
    exact = SharedStep(1, 1e-4, 2, 0.1)
    for number, (step, mean) in enumerate([(exact, expected), (replace(exact, sampling_rate=1e-15), 0)]):
        _, result = trained(create, folder / str(number), step, persons=persons is not None)
        (integers,) = result.share.integers.values()
        noise = integers.ravel() - mean * step.levels
        assert abs(noise.std() / 4.01 - 1) < 5 / np.sqrt(2 * noise.size)
        assert abs(noise.mean()) < 5 * 4 / np.sqrt(noise.size)
        assert result.report.examples == len(units)


ROWS = np.random.default_rng(0).normal(size=(12, 2500)) * np.geomspace(1e-3, 1, 12)[:, None]
PERSONS = np.arange(12) % 5
