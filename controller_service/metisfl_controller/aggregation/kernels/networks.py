"""Sorting networks: sequences of comparisons after which row r contains the r-th smallest value of every column. All
columns use the same comparisons, so they are done on vectors."""

import numpy as np
from numpy.typing import NDArray

Pairs = NDArray[np.int64]


def sorting_network(rows: int, low: int, high: int) -> Pairs:
    """Comparators (c, 2) that move ranks `low` … `high` (exclusive) of `rows` values to their rows. Other ranks may
    remain unsorted on their side. Each comparator puts the smaller value into its first row.

    Merge exchange (Batcher 1968; Knuth, The Art of Computer Programming 5.2.2, algorithm M), for any number of rows:
    about rows · log2(rows)² / 4 comparators, without those that do not affect the requested ranks.
    """
    row_matters = np.zeros(rows, np.bool_)
    row_matters[low:high] = True

    # Going backwards, keep each comparator that touches a row that matters. Both of its rows then matter.
    needed_stages = []
    for stage in reversed(_merge_exchange(rows)):
        needed_comparators = stage[row_matters[stage].any(axis=1)]
        row_matters[needed_comparators] = True
        needed_stages.append(needed_comparators)

    no_comparators = np.empty((0, 2), np.int64)
    return np.ascontiguousarray(np.concatenate([no_comparators, *reversed(needed_stages)]))


def _merge_exchange(rows: int) -> list[Pairs]:
    """Return the stages of a network that sorts `rows` values. The comparators of a stage use different rows.

    The variables p, q and r are those of Knuth's algorithm M, and `distance` is his d.
    """
    stages = []
    half = 1 << max(0, (rows - 1).bit_length() - 1)  # The largest power of two below `rows`.
    p = half
    while p and rows > 1:
        q, r, distance = half, 0, p
        while True:
            # Compare each row i for which i & p equals r with the row i + distance.
            candidates = np.arange(rows - distance)
            first_rows = candidates[(candidates & p) == r]
            stages.append(np.stack([first_rows, first_rows + distance], axis=1))
            if q == p:
                break
            distance, q, r = q - p, q // 2, p
        p //= 2
    return stages
