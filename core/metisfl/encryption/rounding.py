"""Rounds a mean that a learner has computed to its tensor's dtype, as the controller does in the clear."""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.wire.layout import is_float


def rounded(mean: NDArray[np.float64], dtype: np.dtype[Any]) -> NDArray[Any]:
    """Round to the nearest value of the dtype, and to the even one of two. Integers do not wrap around."""
    if dtype == np.bool_:
        return mean > 0.5
    if dtype.name == "bfloat16":
        return _to_odd(mean).astype(dtype)
    if is_float(dtype):
        return mean.astype(dtype)

    # 2**63 - 1 cannot be represented as float64, and 2**63 not as int64.
    limits = np.iinfo(dtype)
    too_large = mean >= float(limits.max)
    at_least_minimum = np.maximum(np.rint(mean), limits.min)
    nearest = np.where(too_large, 0, at_least_minimum).astype(dtype)
    return np.where(too_large, limits.max, nearest)


def _to_odd(values: NDArray[np.float64]) -> NDArray[np.float32]:
    """Round to float32, choosing the odd neighbour for inexact values.

    Rounding the result again to a shorter type then gives the same value as rounding directly.
    """
    single = values.astype(np.float32)
    inexact = single != values
    rounded_away_from_zero = np.abs(single) > np.abs(values)

    # Subtracting 1 from the bits moves a value one step towards zero. Setting the last bit then makes it odd.
    bits: NDArray[np.uint32] = (single.view(np.uint32) - rounded_away_from_zero) | inexact
    return bits.view(np.float32)
