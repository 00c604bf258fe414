"""The bins of features. Sites count their values in a fine grid, and the controller joins its cells into bins.

So thresholds are edges of the grid, and never a person's value. Values are compared as float32, as in XGBoost.

The first grid follows the mean and the deviation, which a few extreme values can set. `narrower` then proposes another.
"""

import math

import numpy as np
from numpy.typing import NDArray

from metisfl_analyses.built_in import Counts, Floats


def _octaves(first: int, steps: list[int]) -> Floats:
    """Return a grid from 2^first on, in which octave i is divided into `steps[i]` equal steps.

    All values are exact, and so equal on every processor.
    """
    return np.concatenate([np.ldexp(1 + np.arange(count) / count, first + i) for i, count in enumerate(steps)])


_FROM_CENTRE = np.concatenate([np.arange(1, 128) / 128, _octaves(0, [128, 32, 16, 16, 16])])
_FROM_ZERO = _octaves(-14, [16] * 16)
"""The distances of edges from zero, in standard deviations.

They resolve skewed values, most of which are far below their standard deviation.
"""

EDGES = 2 * (len(_FROM_CENTRE) + len(_FROM_ZERO)) + 2
"""The number of edges of a grid. It has EDGES + 1 cells, each with its left edge, and one more for missing values."""

TAIL = 0.05
"""The share of the rows that may lie beyond the ends of a grid."""

_FEWEST_CELLS = 16
"""Half of the rows take about 170 cells if they are normal, and 60 if they are very skewed."""

_LARGEST = np.finfo(np.float32).max


def grid(centre: float, scale: float) -> NDArray[np.float32]:
    """Return the edges of the grid with this centre and scale, in ascending order."""
    around_centre = centre + np.concatenate([-_FROM_CENTRE, [0], _FROM_CENTRE]) * scale
    around_zero = np.concatenate([-_FROM_ZERO, [0], _FROM_ZERO]) * scale
    return np.sort(np.concatenate([around_centre, around_zero]).astype(np.float32))


def cells_of(values: Floats, edges: NDArray[np.float32]) -> NDArray[np.uint16]:
    """Return the cell of the grid into which each value falls. Missing values get the last cell, EDGES + 1."""
    cells = edges.searchsorted(values.astype(np.float32), "right").astype(np.uint16)
    cells[np.isnan(values)] = EDGES + 1
    return cells


def choose_cuts(counts: Counts, edges: NDArray[np.float32], most: int, min_count: int) -> list[int]:
    """Choose up to `most` edges that divide the values into bins of about equal size, and return their indices.

    Each bin has at least `min_count` rows. `counts` has the rows in each cell of the grid, without missing values.
    """
    occupied = np.flatnonzero(counts)
    total = int(counts.sum())
    running_rows = counts[occupied].cumsum().tolist()
    rows_per_bin = min_count if len(occupied) <= most + 1 else max(min_count, total / most)

    cuts = []
    rows_before_bin = 0
    for cell, next_cell, rows_so_far in zip(occupied, occupied[1:], running_rows, strict=False):
        if rows_so_far - rows_before_bin >= rows_per_bin and total - rows_so_far >= min_count:
            # Cut in the middle of the gap between the two occupied cells.
            middle = edges.searchsorted(edges[cell] / 2 + edges[next_cell - 1] / 2)
            cuts.append(int(min(max(middle, cell), next_cell - 1)))
            rows_before_bin = rows_so_far
    return cuts


def narrower(counts: Counts, centre: float, scale: float, min_count: int) -> tuple[float, float] | None:
    """Return the centre and scale of a narrower grid around most rows, or None if this grid already resolves them.

    Sites see both numbers, so they are rounded, and are derived from a range with at least `min_count` rows. `counts`
    has the rows in each cell, without missing values.
    """
    edges = grid(centre, scale).astype(np.float64)
    total = int(counts.sum())
    rows_below = counts[1:-1].cumsum() - counts[1:-1]
    for share in (1 - TAIL, 0.5):
        # For each closed cell, the end of the shortest run from there that has this share of the rows.
        wanted_rows = max(min(math.ceil(share * total), total - min_count), min_count)
        ends = np.append(rows_below, counts[1:-1].sum()).searchsorted(rows_below + wanted_rows)
        starts = np.flatnonzero(ends < EDGES)
        if not len(starts):
            continue
        start = starts[(edges[ends[starts]] - edges[starts]).argmin()]
        low = edges[start]
        high = edges[ends[start]]

        is_narrow = 1e-25 < high - low < scale / 4
        # A run with only half of the rows needs a narrower grid only if this one resolves it poorly.
        if is_narrow and (share > 0.5 or ends[start] - start < _FEWEST_CELLS):
            step = 2.0 ** round(math.log2(high - low) - 1)
            return round((low + high) / 2 / step) * step, step
    return None


def padded(cuts: list[list[int]]) -> NDArray[np.int16]:
    """Return all cuts with the shape (features, bins - 2). The index EDGES is a cut above all values."""
    width = max(map(len, cuts))
    lines = [feature_cuts + [EDGES] * (width - len(feature_cuts)) for feature_cuts in cuts]
    return np.array(lines, np.int16).reshape(len(cuts), width)


def bins_of(cells: NDArray[np.uint16], cuts: NDArray[np.int16]) -> NDArray[np.uint8]:
    """Return the bin of each of one feature's cells. The last of its len(cuts) + 2 bins is for missing values."""
    bin_of_cell = np.sort(cuts).searchsorted(np.arange(EDGES + 2)).astype(np.uint8)
    bin_of_cell[-1] = len(cuts) + 1
    return bin_of_cell.take(cells)


def thresholds(edges: NDArray[np.float32], cuts: NDArray[np.int16]) -> NDArray[np.float32]:
    """Return the upper threshold of each bin except that of missing values. All values in a bin are less than it."""
    return np.append(edges, _LARGEST).take(np.append(cuts, EDGES))
