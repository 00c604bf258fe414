"""Adds FedProx's proximal term and SCAFFOLD's correction to the steps of a compiled Keras model."""

from collections.abc import Sequence
from typing import Any

import keras

from metisfl_learner.adapters.keras.optimizer_state import inner_optimizer
from metisfl_learner.adapters.keras.weights import array_of, named_variables
from metisfl_learner.learner import TrainingTask, Weights


class KerasStepTerms:
    """Adds mu · (w − w_received) to the gradients of a model's optimiser, and −η · (c − c_i) to its steps.

    Steps are compiled once, so what changes from task to task must be in variables. They belong to the optimiser, as a
    step that JAX compiles sees no others than those of the model, its metrics and its optimiser.
    """

    def __init__(self, model: keras.Model) -> None:
        # In mixed precision, an outer optimiser scales the loss and gives the inner one the gradients as they are.
        self._optimizer = optimizer = inner_optimizer(model)
        self._model = model
        self._scale = optimizer.loss_scale_factor or 1.0
        self._mu = optimizer.add_variable((), dtype="float32", name="proximal_mu")
        self._full_rate = optimizer.add_variable((), dtype="float32", name="full_rate")
        self._applied = optimizer.add_variable((), dtype="float32", name="terms_applied")
        self._anchors: list[Any] = []
        """−mu · w_received for each weight, once a task has asked for FedProx."""
        self._corrections: list[Any] = []
        """η · (c − c_i) for each weight, once a task has asked for SCAFFOLD."""
        self._original_apply = optimizer.apply
        optimizer.apply = self._apply_with_terms

    @property
    def applied(self) -> bool:
        """Whether a step has applied the terms since the last call of `set`.

        A model's own train_step may bypass them by using other optimisers.
        """
        return bool(array_of(self._applied))

    def set(self, weights: Weights, task: TrainingTask, full_rate: float) -> None:
        """Set the FedProx and SCAFFOLD terms for a task that starts from `weights`.

        If a callback lowers the optimiser's rate below `full_rate`, the correction is lowered by the same factor.
        """
        if task.proximal_mu and not self._anchors:
            self._anchors = self._add_variables("proximal_anchor")
        if task.correction is not None and not self._corrections:
            self._corrections = self._add_variables("correction")
        self._mu.assign(task.proximal_mu)
        self._full_rate.assign(full_rate)
        self._applied.assign(0.0)

        name_of = {id(variable): name for name, variable in named_variables(self._model).items()}
        names = [name_of[id(variable)] for variable in self._model.trainable_variables]
        # Each of the two lists is empty until a task has needed it.
        for name, anchor in zip(names, self._anchors, strict=False):
            anchor.assign(-task.proximal_mu * weights[name].astype(anchor.dtype))
        for name, correction in zip(names, self._corrections, strict=False):
            if task.correction is None:
                correction.assign(keras.ops.zeros(correction.shape, correction.dtype))
            else:
                correction.assign(task.learning_rate * task.correction[name])

    def _add_variables(self, name: str) -> list[Any]:
        """Add an optimiser variable for each trainable weight, with that weight's shape, and return them."""
        self._model.train_function = None  # Keras must compile the step again to see the new variables.
        return [
            self._optimizer.add_variable(weight.shape, dtype=_at_least_float32(weight), name=name)
            for weight in self._model.trainable_variables
        ]

    def _apply_with_terms(self, gradients: Sequence[Any], trainable_variables: Sequence[Any] | None = None) -> None:
        if self._anchors:
            gradients = self._with_proximal_term(gradients)
        if self._corrections:
            # The gradients are known by now. The optimiser comes last, because it enforces the weights' constraints.
            self._correct_weights()
        self._applied.assign(1.0)
        self._original_apply(gradients, trainable_variables)

    def _with_proximal_term(self, gradients: Sequence[Any]) -> list[Any]:
        """Return the gradients with mu · (w − w_received) added, scaled like the loss."""
        new_gradients = []
        for gradient, variable, anchor in zip(gradients, self._model.trainable_variables, self._anchors, strict=True):
            term = keras.ops.cast(variable, anchor.dtype) * keras.ops.cast(self._mu, anchor.dtype) + anchor
            term = keras.ops.cast(self._scale * term, variable.dtype)
            new_gradients.append(term if gradient is None else gradient + term)
        return new_gradients

    def _correct_weights(self) -> None:
        """Subtract SCAFFOLD's correction from the weights, scaled down if the learning rate has been lowered."""
        rate = keras.ops.cast(self._optimizer.learning_rate, "float32")
        full_rate = keras.ops.convert_to_tensor(self._full_rate)
        factor = keras.ops.where(rate < full_rate, rate / full_rate, 1.0)
        for variable, correction in zip(self._model.trainable_variables, self._corrections, strict=True):
            step = correction * keras.ops.cast(factor, correction.dtype)
            variable.assign_sub(keras.ops.cast(step, variable.dtype))


def _at_least_float32(variable: Any) -> str:
    return "float64" if variable.dtype == "float64" else "float32"
