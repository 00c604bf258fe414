"""A learner's session with overlap, without a connection, against the recurrence in docs/training/slow-lines.md.

The oracle calls `evaluate` and `train` of another instance, and never does work that is discarded. Each version is the
mean of the learner's result and the previous version, as if a second site changed nothing. So the start of an early
training differs from the version in its task.
"""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from unittest import mock

import numpy as np
import pytest

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.codecs import Codec
from metisfl.wire.held import add_difference
from metisfl.wire.transport import Transport
from metisfl_learner import Learner, LearnerContext, TrainingTask, Weights
from metisfl_learner.learner import Progress
from metisfl_learner.privacy.protection import Clear
from metisfl_learner.session.handlers import RunningTask
from metisfl_learner.session.overlap import OverlappingHandlers
from metisfl_learner.tasks import early
from metisfl_learner.tasks.execution import prepare
from metisfl_learner.tasks.local import local_steps
from metisfl_learner.updates.results import ReceivedModel
from metisfl_learner.user_code.worker import Worker
from tests.conformance.rounds import BATCH_SIZE, EXPLICIT, LEARNING_RATE, context, received
from tests.support.faults import accepting

ROUNDS = (1, 2, 3, 4, 6)
"""The learner misses round 5, and the run ends with an evaluation. Both discard a complete early training."""
CHANGED = 4
"""This round has another learning rate than was announced, and its early training is cancelled halfway."""
TAKEN_OVER = (2, 3)

Create = Callable[[LearnerContext], Learner]


@dataclass(frozen=True)
class Round:
    number: int
    version: Weights
    metrics: Mapping[str, float]
    """Of `version`."""
    result: Weights | None
    """None for the last evaluation."""


def check_overlap(create: Create, folder: Path, codec: Codec = Codec.FLOAT32) -> None:
    """Compare every upload and evaluation with the oracle's. `codec`: Float32 or Int4."""
    # Some frameworks have a learning rate of their own, whatever the tasks say.
    site, oracle = (accepting(each, "SettingOverridden") for each in (context(folder), context()))
    asyncio.run(_check_session(create, site, codec, _expected(create(oracle))))


def _expected(learner: Learner) -> list[Round]:
    version, rounds = received(learner.initial_weights()), []
    learner.check_one_batch()
    following = version
    for number in ROUNDS:
        task = TrainingTask(number, 1, BATCH_SIZE, _rate(number), seed=number, explicit_settings=EXPLICIT)
        metrics = learner.evaluate_before_training(version, task).metrics
        start = following if number in TAKEN_OVER else version
        # A task of its own, because a learner may rely on getting the evaluated model in the same task.
        result = following = trained = received(learner.train(start, replace(task, progress=Progress())).weights)
        if number in TAKEN_OVER:
            following = received(
                {name: version[name] + (t - start[name]) if _is_float(t) else t for name, t in trained.items()}
            )
            result = {name: (trained if name in learner.not_trainable else following)[name] for name in trained}
        rounds.append(Round(number, version, metrics, result))
        version = received({name: (v + result[name]) / 2 if _is_float(v) else v for name, v in version.items()})
    return [*rounds, Round(ROUNDS[-1] + 1, version, learner.evaluate(version).metrics, None)]


async def _check_session(create: Create, site: LearnerContext, codec: Codec, rounds: list[Round]) -> None:
    worker = Worker()
    prepared = await worker.run(lambda: prepare("test:Learner", create, site, Transport(codec)))
    handlers, layout = _Handlers(mock.Mock(), worker, Clear(), evaluator=False), prepared.layout
    for each in rounds:
        handlers.version, evaluations = layout.pack(each.version), []
        running = RunningTask(local_steps(_task(each), prepared), lambda: None, evaluations.append)
        with mock.patch.object(early, "Progress", _CancelledHalfway if each.number + 1 == CHANGED else Progress):
            result = await handlers.execute(running)
        # The line is slow: the early training has ended when the upload is read, and when the next task arrives.
        await asyncio.sleep(0)
        await worker.run(lambda: None)

        (evaluation,), where = evaluations, f"round {each.number}"
        metrics = {metric.name: metric.value for metric in evaluation.metrics}
        assert metrics == pytest.approx(dict(each.metrics), rel=1e-5, abs=1e-7), where
        if each.result is None:
            continue
        (sent,), tolerance = result.content.buffers, 0.0
        if codec is Codec.INT4:
            sent = add_difference(prepared.encoder.uploads.model, sent, handlers.version, layout.allocate())
            changes = (np.abs(each.result[t.name] - each.version[t.name]).max() for t in layout.tensors if t.trainable)
            tolerance = 1.01 * max(changes, default=0) / 14
        found = layout.views(sent)
        for tensor in layout.tensors:
            name, limit = tensor.name, 1e-6 + tolerance * tensor.trainable
            np.testing.assert_allclose(found[name], each.result[name], rtol=0, atol=limit, err_msg=f"{where}: {name}")
    assert not {"LearnerStateAhead", "EvaluationStateLost"} & set(site.warnings.messages)


class _Handlers(OverlappingHandlers):
    version: np.ndarray

    async def _download_model(self, running, *, beside_training=False):
        return ReceivedModel(self.version)


class _CancelledHalfway(Progress):
    @property
    def cancelled(self):
        return self.fraction > 0.4 or super().cancelled


def _task(each: Round) -> pb.Task:
    number = each.number
    task = pb.Task(task_id=str(number), kind=pb.TASK_KIND_EVALUATE, round=number, model_version=number - 1)
    if each.result is not None:
        task.kind, task.evaluate = pb.TASK_KIND_TRAIN, True
        task.explicit_settings.extend(EXPLICIT)
        for settings, seed in ((task.training, number), (task.next_training, number + 1)):
            settings.CopyFrom(pb.Training(epochs=1, batch_size=BATCH_SIZE, learning_rate=_rate(number), seed=seed))
    return task


def _rate(number: int) -> float:
    return LEARNING_RATE if number < CHANGED else LEARNING_RATE / 2


def _is_float(array: np.ndarray) -> bool:
    return array.dtype.kind == "f"
