"""Keeps the statistics of one site's examples, such as the means of a scaler, out of the federation's model.

Version 0 is made by one learner, has no masks, and reaches every site. So with masks, it has `UNFITTED` in place of
such statistics. A learner that receives this value trains with its own statistics, and sends them with its update. The
masked sum of that round then gives the statistics of all sites, which stay in the model.
"""

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

UNFITTED = 2.0**62
"""The value of a statistic that has not been fitted yet. It is exact in float32, and too large to be masked. So a
learner that does not know it, and sends it back, fails instead of spoiling the sum."""


@dataclass(frozen=True)
class ModelStatistics:
    """The statistics of a learner's examples in its initial weights."""

    what: str
    """Names them in a message, such as "the first centres of k-means"."""

    averaged: Sequence[str] = ()
    """The names of their tensors; empty if the mean over the sites cannot take their place."""

    may_be_public: bool = False
    """Whether the user has fitted them, and nothing shows that it was to this learner's examples."""


def can_be_unfitted(array: NDArray[np.generic]) -> bool:
    """Return whether an array's type can hold `UNFITTED`."""
    return array.dtype in (np.float32, np.float64)


def is_unfitted(array: NDArray[np.generic]) -> bool:
    return can_be_unfitted(array) and array.size > 0 and bool((array == UNFITTED).all())
