"""The gradients of DP-SGD for a model of NumPy arrays, from a function that returns the gradient of some rows."""

from collections.abc import Callable, Collection, Iterator, Mapping
from types import MappingProxyType

import numpy as np
from numpy.typing import NDArray

from metisfl.wire.layout import is_float
from metisfl_learner.learner import Array, Weights
from metisfl_learner.private_training import COMPARING_LOSS, PrivateTraining

type Gradient = Callable[[Weights, Array], Mapping[str, Array]]
"""A function that takes weights and row indices, and returns the gradient of those rows' mean loss.

It may leave out tensors that have no gradient.
"""

_TRIED_EXAMPLES = 32
_TOLERANCE = 1e-3
_TOLERANCE_16_BITS = 0.05


class ArrayGradients:
    """Computes the DP-SGD gradients of a NumPy model at the weights `model`.

    Every trainable floating-point tensor gets noise, even if the rows have no gradient for it. The methods raise
    ValueError if `gradient` changes the weights, or returns a gradient for a tensor that is not trainable.
    """

    def __init__(self, model: Weights, not_trainable: Collection[str], gradient: Gradient) -> None:
        self._model = {name: np.asarray(array) for name, array in model.items()}
        self._gradient = gradient
        self._slices: dict[str, slice] = {}
        self._size = 0
        for name, array in self._model.items():
            if name not in not_trainable and is_float(array.dtype):
                self._slices[name] = slice(self._size, self._size + array.size)
                self._size += array.size

    def noisy_mean(self, batch: Array, privacy: PrivateTraining) -> dict[str, Array]:
        """Return the clipped, noisy mean gradient of `batch`, which must be the batch that the task yielded last."""
        return self._split_by_tensor(privacy.noisy_mean_of_units(self._unit_gradients(batch, privacy), self._size))

    def clipped_sums(self, batch: Array, privacy: PrivateTraining) -> dict[str, Array]:
        """Return the sum of the batch's clipped gradients by tensor name, in the form that `privacy.submit` takes."""
        return self._split_by_tensor(privacy.clipped_sum_of_units(self._unit_gradients(batch, privacy), self._size))

    def _unit_gradients(self, batch: Array, privacy: PrivateTraining) -> Iterator[Array]:
        """Return the flat gradient of each privacy unit (an example or a person) in the batch."""
        model = _read_only(self._model)
        return (self._flat_gradient(model, rows) for rows in privacy.units(batch))

    def _split_by_tensor(self, flat: Array) -> dict[str, Array]:
        return {name: flat[part].reshape(self._model[name].shape) for name, part in self._slices.items()}

    def check(self, examples: int) -> None:
        """Check on a sample of rows that their joint gradient is the mean of their individual gradients.

        DP-SGD clips each example's gradient, so it cannot train a loss that compares examples. `examples` is the number
        of training rows. Raises ValueError if the check fails.
        """
        random = np.random.default_rng(0)
        # At weights of zero, different losses can have the same gradient.
        perturbed = dict(self._model)
        for name in self._slices:
            array = self._model[name]
            perturbed[name] = np.asarray(array + random.normal(0, 0.02, array.shape), array.dtype)
        model = _read_only(perturbed)

        rows = random.choice(examples, min(examples, _TRIED_EXAMPLES), replace=False)
        batch_gradient = self._flat_gradient(model, rows)
        if not np.array_equal(batch_gradient, self._flat_gradient(model, rows)):
            return  # Gradients with NaN, dropout or other random numbers cannot be compared.

        sum_of_gradients = np.zeros(self._size)
        sum_of_norms = 0.0
        for single_row in rows[:, None]:
            row_gradient = self._flat_gradient(model, single_row)
            sum_of_gradients += row_gradient
            sum_of_norms += float(np.linalg.norm(row_gradient))

        uses_16_bits = any(model[name].itemsize < 4 for name in self._slices)
        tolerance = _TOLERANCE_16_BITS if uses_16_bits else _TOLERANCE
        is_mean = np.linalg.norm(sum_of_gradients - len(rows) * batch_gradient) <= tolerance * sum_of_norms
        if not is_mean:
            raise ValueError(
                f"gradient() of a batch is not the mean of its examples' gradients; it may be that {COMPARING_LOSS}"
            )

    def _flat_gradient(self, model: Weights, rows: Array) -> NDArray[np.float64]:
        """Return the gradient of these rows as one float64 vector over all trainable tensors."""
        flat = np.zeros(self._size)
        for name, values in self._gradient(model, rows).items():
            if name not in self._slices:
                raise ValueError(f"gradient() returned '{name}', which is not trainable and therefore has no noise")
            flat[self._slices[name]].reshape(model[name].shape)[...] = values
        return flat


def _read_only(model: Weights) -> Weights:
    """Return read-only views of the weights.

    If `gradient` could write into them, data would reach the model without noise.
    """
    views = {name: array.view() for name, array in model.items()}
    for view in views.values():
        view.flags.writeable = False
    return MappingProxyType(views)
