"""SOAP (Vyas et al. 2024, arXiv 2409.11321): Adam in the eigenvectors of each weight matrix's gradients.

For the gradient G of a matrix at step t:

    M = β1 · M + (1 − β1) · G
    L = β2 · L + G · Gᵀ,  R = β2 · R + Gᵀ · G           with the eigenvectors P and Q
    V = β2 · V + (1 − β2) · (Pᵀ · G · Q)²
    direction = P · clip((Pᵀ · M̂ · Q) / (√V̂ + ε), −1, 1) · Qᵀ          M̂, V̂: with Adam's correction of the bias

A round yields one gradient, and costs far more than these matrices do. SOAP needs fewer gradients than Adam, because it
also adapts to inputs that are correlated. The eigenvectors are computed anew in each step, so V describes slightly
other directions than M, and the quotient has to be clipped.

The rows of a tensor's matrix are its second to last dimension, and the others are its columns. A vector, and a side of
more than 256 elements, is not rotated.
"""

import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.wire.layout import Buffer, Layout, TensorSpec, is_float, numpy_dtype

_BETA1 = 0.8
_BETA2 = 0.95
_EPSILON = 1e-7
_LONGEST_ROTATED_SIDE = 256
_LARGEST_GRADIENT = 1e12
"""Sums of the squares of smaller gradients stay within the range of float32."""
_STEPS = "steps"
STATE = "gradient_steps"
"""The name of the optimiser's array in a rule's state."""


@dataclass(frozen=True)
class _Moments:
    """The state for one matrix. `sides` holds L and R by their axis, for the sides that are rotated."""

    first: NDArray[Any]
    second: NDArray[Any]
    sides: Mapping[int, NDArray[Any]]

    def direction(self, gradient: NDArray[Any], step: int) -> NDArray[Any]:
        """Add a gradient to the moments, and return the direction, whose elements have a mean square of at most 1."""
        bases = {}
        for axis, products in self.sides.items():
            rows = gradient.swapaxes(0, axis)
            products[:] = _BETA2 * products + rows @ rows.T
            _, bases[axis] = np.linalg.eigh(products)

        self.first[:] = _BETA1 * self.first + (1 - _BETA1) * gradient
        self.second[:] = _BETA2 * self.second + (1 - _BETA2) * _rotated(gradient, bases) ** 2
        mean = _rotated(self.first, bases) / (1 - _BETA1**step)
        deviation = np.sqrt(self.second / (1 - _BETA2**step))
        inverses = {axis: basis.T for axis, basis in bases.items()}
        return _rotated(np.clip(mean / (deviation + _EPSILON), -1, 1), inverses)


class Soap:
    """Keeps the moments of a model's trainable tensors, and takes steps. The state is one array of float32."""

    def __init__(self, layout: Layout, allocate: Callable[[int], Buffer]) -> None:
        """`allocate` returns a zeroed buffer of the given number of bytes. It may raise OSError."""
        self._layout = layout
        trained = [tensor for tensor in layout.tensors if tensor.trainable and is_float(numpy_dtype(tensor.dtype))]
        shapes = {tensor.name: _state_shapes(tensor) for tensor in trained if tensor.elements}
        # The names are numbers, because a tensor's own name may already have the greatest length.
        parts = [
            TensorSpec(f"{number} {part}", "float32", shape)
            for number, of_tensor in enumerate(shapes.values())
            for part, shape in of_tensor.items()
        ]
        state_layout = Layout((TensorSpec(_STEPS, "float32", ()), *parts))
        self._state = allocate(state_layout.nbytes)
        views: dict[str, NDArray[Any]] = state_layout.views(self._state)
        self._steps = views[_STEPS]
        self._moments = {
            name: _Moments(
                first=views[f"{number} first"],
                second=views[f"{number} second"],
                sides={axis: views[f"{number} {axis}"] for axis in (0, 1) if axis in of_tensor},
            )
            for number, (name, of_tensor) in enumerate(shapes.items())
        }

    def step(self, base: Buffer, model: Buffer, rate: float) -> None:
        """Replace the trainable tensors of `model` with one step from `base`. The gradient is `base` minus `model`.

        Raises ValueError if a gradient is too large.
        """
        self._steps += 1
        before: dict[str, NDArray[Any]] = self._layout.views(base)
        after: dict[str, NDArray[Any]] = self._layout.views(model)
        for name, moments in self._moments.items():
            start, result = _with_rows_first(before[name]), _with_rows_first(after[name])
            gradient = (start - result).astype(np.float32, copy=False).reshape(moments.first.shape)
            if not (gradient.any() or moments.second.any()):
                continue  # This saves the work for the layers of a pretrained network, while only its head learns.
            if not np.abs(gradient).max() < _LARGEST_GRADIENT:
                raise ValueError(f"the gradient of '{name}' is too large for a step; check the loss and the inputs")
            direction = moments.direction(gradient, int(self._steps))
            result[:] = start - rate * direction.reshape(start.shape)

    def state(self) -> Mapping[str, Buffer]:
        """Return the state to store with a version. It is empty before the first step."""
        return {STATE: self._state} if self._steps else {}

    def restore(self, state: Mapping[str, Buffer]) -> None:
        """Continue with a stored state. Raises ValueError if it belongs to another optimiser or model."""
        if state.keys() != {STATE} or state[STATE].size != self._state.size:
            raise ValueError(f"the stored state {', '.join(state)} is not that of gradient steps for this model")
        self._state[:] = state[STATE]


def _state_shapes(tensor: TensorSpec) -> dict[str | int, tuple[int, int]]:
    """Return the shapes of a tensor's two moments, and by their axis those of the sides that are rotated."""
    if len(tensor.shape) < 2:
        return {"first": (1, tensor.elements), "second": (1, tensor.elements)}
    rows = tensor.shape[-2]
    matrix = rows, math.prod(tensor.shape) // rows
    shapes: dict[str | int, tuple[int, int]] = {"first": matrix, "second": matrix}
    for axis, side in enumerate(matrix):
        if 1 < side <= _LONGEST_ROTATED_SIDE:
            shapes[axis] = side, side
    return shapes


def _with_rows_first(tensor: NDArray[Any]) -> NDArray[Any]:
    """Return a view of a tensor whose first dimension holds the rows of its matrix."""
    return np.moveaxis(np.atleast_2d(tensor), -2, 0)


def _rotated(matrix: NDArray[Any], bases: Mapping[int, NDArray[Any]]) -> NDArray[Any]:
    """Return Pᵀ · matrix · Q, where P and Q are the bases of the axes 0 and 1, or the identity without one."""
    if 0 in bases:
        matrix = bases[0].T @ matrix
    if 1 in bases:
        matrix = matrix @ bases[1]
    return matrix
