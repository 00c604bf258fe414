"""Tells copies of a row from rows that agree by chance, because their columns have few values. Pure."""

from collections.abc import Iterable
from typing import Any

import numpy as np
from numpy.typing import NDArray

FEW_TWINS = 0.01
"""A row that has fewer `expected_twins` than this does not agree with another one by chance."""


def expected_twins(columns: Iterable[NDArray[Any]], rows: int) -> NDArray[np.float64]:
    """Return for each row how many rows of a similar table would have all of its values by chance.

    The columns are taken to be independent. The remaining ones are not read once all results are below FEW_TWINS.
    """
    twins = np.full(rows, float(rows))
    for values in columns:
        # A text consists of several words, so it counts as two columns. One alone would never make a row distinctive.
        twins *= (_frequencies(values) / rows) ** (2 if values.dtype.hasobject else 1)
        if (twins < FEW_TWINS).all():
            break
    return twins


def have_copies(values: NDArray[Any]) -> NDArray[np.bool_]:
    """Return which of the values occur more than once."""
    return _frequencies(values) > 1


def _frequencies(values: NDArray[Any]) -> NDArray[np.intp]:
    _, positions, counts = np.unique(values, return_inverse=True, return_counts=True)
    return counts[positions]
