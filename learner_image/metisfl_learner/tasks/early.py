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
    """A training that runs before its task. The methods block, belong in the learner's thread, and raise what
    `TaskSteps` raises.

    What the learner keeps from this training only stays if `adopt` is called before another task runs its code. What
    the gate has counted and charged stays in any case.
    """

    steps: TaskSteps
    """The steps of the task that is expected."""
    start: Buffer

    @classmethod
    def after(cls, steps: TaskSteps, start: Buffer) -> EarlyTraining:
        """Return the training that the task of `steps` has announced. `start` is a copy of that task's result."""
        task = steps.task
        expected = pb.Task(
            task_id=f"{task.task_id}/next",
            kind=pb.TASK_KIND_TRAIN,
            round=task.round + 1,
            model_version=task.model_version + 1,
            training=task.next_training,
            max_rounds=task.max_rounds,
            explicit_settings=task.explicit_settings,
            uncertain_settings=task.uncertain_settings,
            privacy=task.privacy if task.HasField("privacy") else None,
            local_baseline=task.local_baseline,
            frozen_sha256=task.frozen_sha256,
            without_ties=task.without_ties,
        )
        log = steps.log.bind(round=expected.round)
        return cls(replace(steps, task=expected, log=log, progress=Progress()), start)

    def is_for(self, task: pb.Task) -> bool:
        """Return whether this is the training that the task asks for, and so the one that the gate would allow for
        it."""
        names = ("kind", "round", "model_version", "training", "local_baseline", "frozen_sha256", "without_ties")
        if task.HasField("instruction"):
            return False
        return all(getattr(task, name) == getattr(self.steps.task, name) for name in names)

    def train(self) -> Trained:
        """Check and charge the expected task, train from `start`, and return the trained model."""
        steps = self.steps
        steps.begin()
        steps.prepared.context.timeline.enter(steps.task, overlaps=True)
        # A framework can train in the memory that it is given, although the arrays are read-only.
        return steps.fit(ReceivedModel(copy_of(self.start)), steps.charge())

    def evaluate(self, steps: TaskSteps, version: Buffer) -> pb.Evaluation:
        """Return the evaluation in the task of `steps`, with the state that the learner had before this training."""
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
        """Turn the early training's model into the result of the task that has now arrived, in place.

        The change that it has trained is added to `version`, the model in that task. Returns the model from which the
        next early training starts.
        """
        layout = steps.prepared.layout
        for segment in layout.segments:
            if segment.trainable and is_float(segment.dtype):
                _rebase(segment.of(trained.model), segment.of(self.start), segment.of(version))

        # Tensors that are not trained are sent as they are, and are only rebased in the next training's start.
        next_start = copy_of(trained.model)
        next_start_views = layout.views(next_start)
        start_views = layout.views(self.start)
        version_views = layout.views(version)
        for tensor in layout.tensors:
            values = next_start_views[tensor.name]
            if not tensor.trainable and is_float(values.dtype):
                _rebase_statistics(
                    values.reshape(-1), start_views[tensor.name].reshape(-1), version_views[tensor.name].reshape(-1)
                )

        steps.prepared.context.timeline.confirm(steps.task)
        return next_start


def announces_next(task: pb.Task) -> bool:
    """Return whether a task has the settings of a next round, whose round and version still fit into 32 bits."""
    return task.HasField("next_training") and max(task.round, task.model_version) < 2**32 - 1


def copy_of(model: Buffer) -> Buffer:
    copy = aligned_zeros(model.size)
    copy[...] = model
    return copy


def _rebase(values: Array, start: Array, version: Array) -> None:
    """Set the flat array `values` to version + (values − start), computed in at least float32."""
    # Values that overflow are found like those of a training that has diverged.
    with np.errstate(over="ignore", invalid="ignore"):
        for tile, change in Floats(values, start).wide_tiles():
            values[tile] = change + version[tile].astype(change.dtype, copy=False)


def _rebase_statistics(values: Array, start: Array, version: Array) -> None:
    """Rebase like `_rebase`, but do not let statistics such as variances or counts become negative.

    If neither `values` nor `version` has a negative value, each value that would become negative stays unchanged.
    """
    original = values.copy()
    _rebase(values, start, version)
    if (original >= 0).all() and (version >= 0).all():
        np.copyto(values, original, where=values < 0)
