"""The variables of a Keras optimiser, from one task to the next."""

from collections.abc import Iterator, Sequence
from typing import Any

import keras
import numpy as np

from metisfl_learner.adapters.kept_arrays import KeptArrays, KeptOptimizer
from metisfl_learner.adapters.keras.examples import as_numpy
from metisfl_learner.adapters.keras.weights import array_of
from metisfl_learner.learner import Array, LearnerContext

_SCHEDULE_FREE: Any = getattr(keras.optimizers, "ScheduleFreeAdamW", ())
"""Earlier releases of Keras do not have this class."""


class OptimizerState:
    """The state of a model's optimiser. Unless `keep` is set, each task starts with the values that the built optimiser
    has now.

    The loss scale of mixed precision always continues. A new one skips steps until it fits, which can be all steps of a
    short round.
    """

    def __init__(self, context: LearnerContext, model: keras.Model, keep: bool, *, may_hold: bool) -> None:
        """Record the optimiser's initial values. With `may_hold`, a large state stays in the optimiser's variables."""
        self._model = model
        self._initial_values = [_compact(array_of(variable)) for variable in model.optimizer.variables]
        self._kept_optimizer = KeptOptimizer(context, _to_numpy, _is_finite, may_hold=may_hold) if keep else None
        self._loss_scale = KeptArrays(context, "loss-scale")

    def restore(self) -> None:
        """Reset the optimiser's variables, or load the saved ones if they are kept. The loss scale always continues.

        The model must already have the task's weights.
        """
        variables = self._variables()
        initial = [
            np.broadcast_to(value, variable.shape)
            for value, variable in zip(self._initial_values, variables, strict=True)
        ]
        weights = self._copied_weights()
        for position, weight in weights.items():
            initial[position] = weight
        if self._kept_optimizer is None:
            _assign(variables, initial)
        else:
            _assign(variables, self._kept_optimizer.load(self._kind(), initial, weights))

        if scale_variables := self._scale_variables():
            _assign(scale_variables, self._loss_scale.load(_arrays(scale_variables)))

    def keep(self, loss: Any) -> None:
        """Save the optimiser's state for the next task.

        The loss scale is saved only if `loss` is finite, because otherwise every step has halved it, and it would not
        recover.
        """
        if self._kept_optimizer is not None:
            self._kept_optimizer.save(self._kind(), self._variables(), self._copied_weights())
        if np.isfinite(as_numpy(loss)).all():
            self._loss_scale.save(_arrays(self._scale_variables()))

    def keep_cancelled(self) -> None:
        """Keep the state of a cancelled training, if nothing better is left for the next task."""
        if self._kept_optimizer is not None:
            self._kept_optimizer.save_cancelled(self._variables(), self._copied_weights())

    def _variables(self) -> Sequence[Any]:
        """Return the optimiser's own variables, without those of `KerasStepTerms`."""
        variables: Sequence[Any] = self._model.optimizer.variables[: len(self._initial_values)]
        return variables

    def _copied_weights(self) -> dict[int, Array]:
        """Map the position of each variable that is a copy of a weight to the current value of that weight."""
        originals = {id(copy): weight for copy, weight in _weight_copies(inner_optimizer(self._model))}
        return {
            position: array_of(originals[id(variable)])
            for position, variable in enumerate(self._variables())
            if id(variable) in originals
        }

    def _scale_variables(self) -> Sequence[Any]:
        """Return the variables of dynamic loss scaling, or an empty list if the optimiser does not scale the loss."""
        optimizer = self._model.optimizer
        is_scaled = isinstance(optimizer, keras.optimizers.LossScaleOptimizer)
        return [optimizer.dynamic_scale, optimizer.step_counter] if is_scaled else []

    def _kind(self) -> str:
        return type(inner_optimizer(self._model)).__name__


class NewAverage(keras.callbacks.Callback):
    """Begins the moving average of `use_ema` at the first step of a round, as Keras does with a new optimiser.

    `fit` ends with that average. If it began at the global model, a round of n steps would keep less than n % of its
    training at the default momentum.
    """

    def __init__(self) -> None:
        super().__init__()
        self._has_begun = False

    def on_train_batch_end(self, batch: int, logs: Any = None) -> None:
        if not self._has_begun:
            self._has_begun = True
            for average, weight in _moving_averages(inner_optimizer(self.model)):
                # JAX refuses a step in which two variables share a buffer.
                average.assign(array_of(weight))


def has_moving_average(model: keras.Model) -> bool:
    return any(True for _ in _moving_averages(inner_optimizer(model)))


def _moving_averages(optimizer: Any) -> Iterator[tuple[Any, Any]]:
    """Yield each moving average that the optimiser has of a weight, with that weight."""
    for part in getattr(optimizer, "optimizers", ()):  # A MultiOptimizer has these.
        yield from _moving_averages(part)
    averages = getattr(optimizer, "_model_variables_moving_average", ())
    pairs = zip(averages, optimizer._trainable_variables, strict=False)
    yield from ((average, weight) for average, weight in pairs if average is not None)


def inner_optimizer(model: keras.Model) -> Any:
    """Return the optimiser that takes the steps. In mixed precision, it is inside another that scales the loss."""
    return getattr(model.optimizer, "inner_optimizer", model.optimizer)


def _weight_copies(optimizer: Any) -> Iterator[tuple[Any, Any]]:
    """Yield each variable from which the optimiser computes a weight, with that weight."""
    for part in getattr(optimizer, "optimizers", ()):  # A MultiOptimizer has these.
        yield from _weight_copies(part)
    copies = [getattr(optimizer, "_model_variables_moving_average", ())]
    if isinstance(optimizer, _SCHEDULE_FREE):
        copies.append(optimizer._momentums)
    for variables in copies:
        yield from zip(variables, optimizer._trainable_variables, strict=False)


def _arrays(variables: Sequence[Any]) -> list[Array]:
    return [array_of(variable) for variable in variables]


def _assign(variables: Sequence[Any], values: Sequence[Any]) -> None:
    for variable, value in zip(variables, values, strict=True):
        if value is not variable:
            variable.assign(value)


def _to_numpy(value: Any) -> Array:
    return value if isinstance(value, np.ndarray) else array_of(value)


def _is_finite(value: Any) -> bool:
    """Return whether an array or a variable is finite, without fetching the variable from its device."""
    return bool(np.isfinite(value).all() if isinstance(value, np.ndarray) else keras.ops.all(keras.ops.isfinite(value)))


def _compact(array: Array) -> Array:
    """Replace an array of zeros by a single zero. Most of an optimiser's variables begin as zeros."""
    return array if array.any() else np.zeros((), array.dtype)
