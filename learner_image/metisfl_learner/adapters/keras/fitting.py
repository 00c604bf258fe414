"""Runs a task with `fit`, and keeps the epoch and the learning rate for the next task."""

from collections.abc import Mapping, Sequence
from typing import Any

import keras
import numpy as np

from metisfl_learner.adapters.kept_arrays import KeptArrays
from metisfl_learner.adapters.keras.batches import TrainingData
from metisfl_learner.adapters.keras.epochs import Position, Span, spans
from metisfl_learner.adapters.keras.optimizer_state import NewAverage, has_moving_average, inner_optimizer
from metisfl_learner.adapters.keras.weights import array_of
from metisfl_learner.learner import LearnerContext, TaskCancelled, TrainingTask


class KerasFitting:
    """Calls `fit` so that callbacks see the epochs of one long training."""

    def __init__(
        self,
        context: LearnerContext,
        model: keras.Model,
        data: TrainingData,
        callbacks: Sequence[keras.callbacks.Callback],
        class_weight: Mapping[int, float] | None,
    ) -> None:
        if class_weight is not None and not data.accepts_class_weight:
            raise ValueError("class_weight cannot be used with a DataLoader: let it yield (x, y, sample_weight)")
        self._model = model
        self.data = data
        self._callbacks = callbacks
        self._class_weight = None if class_weight is None else dict(class_weight)
        self._kept = KeptArrays(context, "training-position")
        self.compiled_rate = _adjustable_rate(model)
        self.logged_examples: int | None = None
        """The smallest number of examples that the last logs may be based on.

        It is None unless the site's policy counts rows and those logs cover only part of an epoch.
        """

    def run(self, task: TrainingTask, learning_rate: float | None) -> tuple[int, Mapping[str, Any]]:
        """Train for a task, and return the number of steps and the logs of the last epoch. Raises TaskCancelled.

        `learning_rate`: None to continue with the rate that callbacks have left.
        """
        position, rate = self._restore()
        if learning_rate is not None:
            self._model.optimizer.learning_rate = learning_rate
        elif not has_schedule(self._model):
            self._model.optimizer.learning_rate = rate
        if task.usage is not None:
            self.data = self.data.without_short_batches(task.usage.min_batch_size)

        epoch_batches = self.data.epoch_batches(task)
        counter = _Counter(task, epoch_batches)
        order = self.data.order(task)
        # An optimiser that has taken no step begins its average by itself.
        continues_average = has_moving_average(self._model) and array_of(inner_optimizer(self._model).iterations) > 0
        own_callbacks = [counter, NewAverage()] if continues_average else [counter]
        for span in spans(position, epoch_batches, task.epochs, task.steps):
            data, callbacks = self.data.for_fit(span, order)
            counter.span = span
            self._model.fit(
                **data,
                initial_epoch=span.start.epoch,
                epochs=span.start.epoch + span.epochs,
                class_weight=self._class_weight,
                callbacks=[*own_callbacks, *self._callbacks, *callbacks],
                verbose=0,
            )
            if self._model.stop_training:
                break

        # Record which rows were used, for the site's policy.
        self.data.count(task, counter.steps)
        self.logged_examples = None
        if task.usage is not None and 0 < counter.steps_in_epoch < epoch_batches:
            self.logged_examples = counter.steps_in_epoch * task.usage.smallest_step
        task.report(1.0)

        # Keep the position and the learning rate for the next task.
        if learning_rate is None:
            # The next task begins an unfinished epoch again, and a scheduler must not lower the rate a second time.
            rate = counter.rate_before_epoch if counter.position.batch else _adjustable_rate(self._model)
        self._kept.save([np.array(counter.position), np.array([self.compiled_rate, rate])])

        last_logs = {name: values[-1] for name, values in self._model.history.history.items()}
        return counter.steps, last_logs

    def _restore(self) -> tuple[Position, float]:
        """Return the position and the learning rate at which the last task ended."""
        defaults = [np.array(Position()), np.full(2, self.compiled_rate)]
        position, (earlier_compiled_rate, kept_rate) = self._kept.load(defaults)
        # The user may have compiled the model with another rate since.
        rate = float(kept_rate) if earlier_compiled_rate == self.compiled_rate else self.compiled_rate
        return Position(*position.tolist()), rate


class _Counter(keras.callbacks.Callback):
    """Counts steps, reports progress, and ends training when the task is cancelled."""

    span: Span

    def __init__(self, task: TrainingTask, epoch_batches: int) -> None:
        super().__init__()
        self._task = task
        self._epoch_batches = epoch_batches
        self.steps_in_epoch = 0
        self.steps = 0
        self.position = Position()
        self.rate_before_epoch = 0.0

    def on_epoch_begin(self, epoch: int, logs: Any = None) -> None:
        self.rate_before_epoch = _adjustable_rate(self.model)
        self.steps_in_epoch = 0

    def on_train_batch_end(self, batch: int, logs: Any = None) -> None:
        # With steps_per_execution, `batch` is the last one of a full execution, even if the epoch had fewer.
        done = batch + 1 if self.model.steps_per_execution == 1 else min(batch + 1, self.span.batches)
        self.steps += done - self.steps_in_epoch
        self.steps_in_epoch = done

        planned_steps = self._task.steps or self._task.epochs * self._epoch_batches
        try:
            self._task.report(self.steps / planned_steps)
        except TaskCancelled:
            # Do not raise inside `fit`: on some backends, that would leave the model without its weights.
            self.model.stop_training = True

    def on_epoch_end(self, epoch: int, logs: Any = None) -> None:
        next_batch = self.span.start.batch + self.span.batches
        self.position = Position(epoch, next_batch) if next_batch < self._epoch_batches else Position(epoch + 1)


def has_schedule(model: keras.Model) -> bool:
    """Return whether the optimiser computes its learning rate, instead of having a variable for it."""
    return not isinstance(inner_optimizer(model)._learning_rate, keras.Variable)


def _adjustable_rate(model: keras.Model) -> float:
    """Return the learning rate that callbacks can change; 0 if there is none."""
    return 0.0 if has_schedule(model) else float(array_of(model.optimizer.learning_rate))
