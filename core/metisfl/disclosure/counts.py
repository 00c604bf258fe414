"""Which counts may be shown."""

from __future__ import annotations

import numpy as np
from numpy.typing import ArrayLike, NDArray


def is_small(counts: ArrayLike, min_count: int) -> NDArray[np.bool_]:
    """Which counts must not be shown."""
    return np.asarray(np.greater(counts, 0) & np.less(counts, min_count))


def hidden_parts(counts: NDArray[np.int64], min_count: int, of_few_sites: ArrayLike = False) -> NDArray[np.bool_]:
    """Which parts of a known total to hide: the small ones, those `of_few_sites`, and as many of the next larger ones
    as keep these from following by subtraction."""
    small = is_small(counts, min_count)
    hidden = small | np.asarray(of_few_sites)
    if hidden.any():
        for index in np.argsort(counts, kind="stable"):
            if counts[index] and not hidden[index]:
                hidden[index] = True
                if counts[hidden].sum() > small.sum() + min_count:  # Otherwise, each is at its lower bound.
                    break
    return np.asarray(hidden)


def hidden_cells(counts: NDArray[np.int64], min_count: int) -> NDArray[np.bool_]:
    """`hidden_parts` for a matrix whose row totals and column totals may be known."""
    hidden = is_small(counts, min_count)
    while True:
        before = hidden.sum()
        for lines, marks in ((counts, hidden), (counts.T, hidden.T)):
            for line, is_hidden in zip(lines, marks, strict=True):
                if is_hidden.sum() == 1 or 0 < line[is_hidden].sum() < min_count:
                    # An empty cell is the last choice, because readers may guess that it is empty.
                    others = sorted(np.flatnonzero(~is_hidden), key=np.where(line > 0, line, np.inf).__getitem__)
                    is_hidden[others[:1]] = True
        if hidden.sum() == before:
            return hidden
