"""A training that begins before its task has arrived (`spec.protocol.synchronous.overlap`), without a connection.

Let v be the version in the task of round r, and u the change that the learner has trained for that round. Its result
is v + u, as without overlap. The training for round r + 1 starts from that result at once. When its task arrives, the
change of that training is added to the version in the task, which gives the next result. So codecs, masks and the
controller see ordinary results.

Tensors that are not trained are sent as the training has left them, because v + u could be a negative variance. But the
next training starts from v + u for these, too. Otherwise, k-means would never see the centres of other sites.

Integers keep the site's own values.

The update of an early training is uploaded once its task has arrived. After a restart or a missed round, the learner
starts from the version in the task instead. In the ledger, the ID of an early training ends in `/next`.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

import numpy as np

from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.wire.layout import Buffer, aligned_zeros, is_float
from metisfl.wire.narrowing import Floats
from metisfl_learner.learner import Array, Progress
from metisfl_learner.tasks.steps import TaskSteps
from metisfl_learner.updates.results import ReceivedModel, Trained


@dataclass(frozen=True)
class EarlyTraining:
    """The methods block, belong in the learner's thread, and raise what `TaskSteps` raises.

    What the learner keeps from this training only stays if `adopt` is called before another task runs its code. What
    the gate has counted and charged stays in any case.
    """

    steps: TaskSteps
    """Of the task that is expected."""
    start: Buffer

    @classmethod
    def after(cls, steps: TaskSteps, start: Buffer) -> EarlyTraining:
        """The training that the task of `steps` has announced. `start`: a copy of that task's result."""
        task = steps.task
        expected = pb.Task(
            task_id=f"{task.task_id}/next",
            kind=pb.TASK_KIND_TRAIN,
            round=task.round + 1,
            model_version=task.model_version + 1,
            training=task.next_training,
            privacy=task.privacy if task.HasField("privacy") else None,
            local_baseline=task.local_baseline,
            frozen_sha256=task.frozen_sha256,
            without_ties=task.without_ties,
        )
        log = steps.log.bind(round=expected.round)
        return cls(replace(steps, task=expected, log=log, progress=Progress()), start)

    def is_for(self, task: pb.Task) -> bool:
        """Whether this is the training that the task asks for, and so the one that the gate would allow for it."""
        names = ("kind", "round", "model_version", "training", "local_baseline", "frozen_sha256", "without_ties")
        return all(getattr(task, name) == getattr(self.steps.task, name) for name in names)

    def train(self) -> Trained:
        steps = self.steps
        steps.begin()
        steps.prepared.context.timeline.enter(steps.task, overlaps=True)
        # A framework can train in the memory that it is given, although the arrays are read-only.
        return steps.fit(ReceivedModel(copy_of(self.start)), steps.charge())

    def evaluate(self, steps: TaskSteps, version: Buffer) -> pb.Evaluation:
        """The evaluation in the task of `steps`, with the state that the learner had before this training."""
        asked = steps.task
        task = pb.Task(
            task_id=asked.task_id,
            kind=pb.TASK_KIND_EVALUATE,
            round=asked.round,
            model_version=asked.model_version,
            local_baseline=asked.local_baseline,
        )
        steps.prepared.context.timeline.enter(task, overlaps=True)
        return replace(steps, task=task).evaluate(version)

    def adopt(self, steps: TaskSteps, trained: Trained, version: Buffer) -> Buffer:
        """Turn what `train` has returned into the result of the task of `steps`, in place. Returns the start of the
        next training."""
        layout = steps.prepared.layout
        for segment in layout.segments:
            if segment.trainable and is_float(segment.dtype):
                _rebase(*map(segment.of, (trained.model, self.start, version)))
        following = copy_of(trained.model)
        views = [layout.views(each) for each in (following, self.start, version)]
        for tensor in layout.tensors:
            if not tensor.trainable and is_float(views[0][tensor.name].dtype):
                _rebase_statistics(*(each[tensor.name].reshape(-1) for each in views))
        steps.prepared.context.timeline.confirm(steps.task)
        return following


def announces_next(task: pb.Task) -> bool:
    """Whether a task has the settings of a next round, whose numbers fit into a task."""
    return task.HasField("next_training") and max(task.round, task.model_version) < 2**32 - 1


def copy_of(model: Buffer) -> Buffer:
    copy = aligned_zeros(model.size)
    copy[...] = model
    return copy


def _rebase(values: Array, start: Array, version: Array) -> None:
    """values ← version + (values − start), for flat arrays, in at least float32."""
    # Values that overflow are found like those of a training that has diverged.
    with np.errstate(over="ignore", invalid="ignore"):
        for tile, change in Floats(values, start).wide_tiles():
            values[tile] = change + version[tile].astype(change.dtype, copy=False)


def _rebase_statistics(values: Array, start: Array, version: Array) -> None:
    """The same, but a tensor without negative values, such as variances or counts, gets none."""
    own = values.copy()
    _rebase(values, start, version)
    if (own >= 0).all() and (version >= 0).all():
        np.copyto(values, own, where=values < 0)
