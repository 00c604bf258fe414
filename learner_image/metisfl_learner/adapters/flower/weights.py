"""A client's model as named arrays."""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
from flwr.app import Array

from metisfl_learner.learner import Weights

type Model = Mapping[str, Any] | Sequence[Any]
"""Arrays or tensors by name, such as a state_dict or an ArrayRecord; or a list, whose names are "0", "1", …"""


def is_close(found: Weights, expected: Weights) -> bool:
    """Return whether two models differ only by rounding."""
    if found.keys() != expected.keys():
        return False
    for name, array in expected.items():
        tolerance = 1e-5 * float(np.abs(array).max(initial=0))
        if found[name].shape != array.shape or not np.allclose(found[name], array, 0, tolerance, equal_nan=True):
            return False
    return True


def by_name(model: Model) -> Weights:
    """Return copies of the model's arrays, by name."""
    if not isinstance(model, Mapping):
        model = {str(index): array for index, array in enumerate(model)}
    copies = {}
    for name, array in model.items():
        copies[name] = np.array(array.numpy() if isinstance(array, Array) else array)
    return copies


def in_dtypes_of(model: Weights, trained: Weights) -> Weights:
    """Convert trained arrays to the model's dtypes. Flower allows a client to return other dtypes than it got, such as
    float32 for the float64 of `np.zeros`.

    Raises ValueError if an array of integers has come back with other values.
    """
    converted = {name: array.astype(model[name].dtype, copy=False) for name, array in trained.items()}
    for name, array in converted.items():
        is_integer_or_bool = array.dtype.kind in "biu"
        if is_integer_or_bool and not np.array_equal(array, trained[name]):
            raise ValueError(
                f"the client returned values for array '{name}' that do not fit its dtype, {array.dtype}; give it a "
                "floating-point dtype in the initial weights"
            )
    return converted
