"""Values that are not clipped, such as running variances and counters, as integers for a masked sum.

A value times its learner's weight is written in fixed point, as PIECES signed words of 20 bits: three before the point
and three after it. The words of 1,000 learners add up to less than 2³⁰, so a mask that is left over is noticed.
"""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.secure_aggregation.errors import SecureAggregationError

PIECES = 6
LARGEST = 2.0**60

_BASE = 2.0**20
_FIRST = LARGEST / _BASE
"""The unit of the first word."""


def first_overflow(values: NDArray[Any]) -> int | None:
    """The index of the first value that is not finite or not below LARGEST in magnitude; None if there is none."""
    fits = np.abs(values.astype(np.float64)) < LARGEST
    return None if fits.all() else int(fits.argmin())


def split(values: NDArray[Any], weight: float, into: NDArray[np.uint32]) -> None:
    """Write each of `values`, multiplied by `weight`, to `into` as PIECES words in fixed point.

    `values` is one-dimensional and must not overflow (see `first_overflow`). `weight` is at most 1.
    """
    words = into.view(np.int32).reshape(-1, PIECES)

    # Each word takes the whole part of what remains, most significant first. The last one is rounded.
    rest = values.astype(np.float64) * (weight / _FIRST)
    for index in range(PIECES - 1):
        words[:, index] = np.trunc(rest)
        rest = (rest - words[:, index]) * _BASE
    words[:, -1] = np.rint(rest)


def mean_of(total: NDArray[np.uint32], weights: float, contributors: int) -> NDArray[np.float64]:
    """The weighted mean from the sum of the contributors' words. `weights`: the sum of their weights.

    Raises SecureAggregationError for a sum that they cannot have.
    """
    words = total.view(np.int32).reshape(-1, PIECES).astype(np.float64)
    if np.abs(words).max(initial=0) > contributors * _BASE:
        raise SecureAggregationError("the sum of the updates is out of range: a mask was left over")

    # Add up the words, least significant first, in units of the first word.
    value = np.zeros(len(words))
    for index in reversed(range(PIECES)):
        value = value / _BASE + words[:, index]
    return value * (_FIRST / weights)
