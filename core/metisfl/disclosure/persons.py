"""Converts `minCount` persons into a number of rows that is certain to include that many, if persons have several rows.

The rules on counts then apply with that number in the place of `minCount`. This holds for any set of rows, so it also
covers merged values and bins, whose persons could not be added up.
"""

from typing import Any

import numpy as np
from numpy.typing import NDArray

BOUNDS = np.unique(np.ceil(2 ** (np.arange(121) / 4))).astype(np.int64)
"""The upper bound of each cell of `histogram`, as a number of rows per person."""


def histogram(persons: NDArray[Any]) -> NDArray[np.int64]:
    """Count the persons by their number of rows, in the cells of BOUNDS. `persons` identifies each row's person."""
    _, rows_per_person = np.unique(persons, return_counts=True)
    return np.bincount(BOUNDS.searchsorted(rows_per_person), minlength=len(BOUNDS))


def least_rows(counts: NDArray[np.int64], min_count: int) -> int:
    """Return a number of rows that is larger than what any `min_count` - 1 persons have together.

    `counts`: a total of `histogram`.

    The number is shown. Unless it is `min_count`, it is a power of two, whose digits do not give one person's rows.
    """
    # How many of the `min_count` - 1 persons with the most rows are in each cell, from the highest cell down.
    largest_persons = np.diff(np.minimum(counts[::-1].cumsum(), min_count - 1), prepend=0)
    rows = int(largest_persons @ BOUNDS[::-1])
    if rows < min_count:
        return min_count
    return 1 << rows.bit_length()  # The smallest power of two above `rows`.
