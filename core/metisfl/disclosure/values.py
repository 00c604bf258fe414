"""Decides from a numeric column's histogram whether its mean and standard deviation would reveal a few rows."""

import numpy as np
from numpy.typing import NDArray

from metisfl.disclosure.counts import is_small

type _Floats = NDArray[np.float64]
type _Counts = NDArray[np.int64]

CELLS = 128
EDGES = np.sinh(np.linspace(-3, 3, CELLS - 1))
"""The edges between the cells, in standard deviations from about the mean. The first and the last cell are open."""

_COVER = 0.1
"""The variation that the other rows need in order to hide a few extreme ones.

Their squared deviations must add up to about this share of one extreme row's squared deviation.
"""

_GAP = 3
"""An outlier lies more than this many times as far from the median as the next row.

At a smaller gap, the next row adds over 5 % to the distance that a reader computes from the variance.
"""

_MOST_OUTLIERS = 3
"""The most outliers of a similar size that do not hide each other, in rows or persons."""

_SOLVABLE_VALUES = 3
"""The most distinct values whose counts can be solved from a column's count, mean and standard deviation."""


def histogram(standardised: _Floats) -> _Counts:
    """Count the values in each of the CELLS. `standardised`: values with a mean near 0 and a deviation near 1."""
    return np.bincount(EDGES.searchsorted(standardised, "right"), minlength=CELLS)


def squares_of(count: float, power_sums: _Floats) -> float:
    """The sum of the squared deviations from the mean, from Σx and Σx²."""
    return max(float(power_sums[1] - power_sums[0] ** 2 / max(count, 1)), 0.0)


def exceptions(counts: _Counts, squares: float, min_count: int, edges: _Floats = EDGES) -> int:
    """Return the smallest number of rows that make up nearly all of the variance, or 0 if it takes `min_count` or more.

    One row does so with 95 %, and ten with 99 %. Their values then follow from the mean and the deviation, as when all
    other rows are equal. `counts`: the histogram between `edges`. `squares`: see `squares_of`, in the unit of `edges`.
    """
    rows = int(counts.sum())
    most_exceptions = min(min_count - 1, rows // 2)
    in_open_cells = int(counts[0] + counts[-1])
    if most_exceptions < max(in_open_cells, 1):
        return 0

    lower = np.append(-np.inf, edges)
    upper = np.append(edges, np.inf)
    median_cell = int(counts.cumsum().searchsorted(rows / 2))
    exception_counts = np.arange(1, most_exceptions + 1)
    # Of any bell-shaped values, the share f that is nearest to the centre has about f³ / 2 of the variance.
    allowed_squares = squares * _COVER / (exception_counts + 1) * (1 - exception_counts / rows) ** 3

    # Measure from both edges of the median's cell, and try each number of the farthest rows as the exceptions.
    for centre in edges[max(median_cell - 1, 0) : median_cell + 1]:
        # The least distance that a cell permits, so that a coarse cell errs towards withholding.
        squared_distances = np.maximum(np.maximum(lower - centre, centre - upper), 0) ** 2
        farthest_first = np.argsort(-squared_distances, kind="stable")
        cell_of_exception = counts[farthest_first].cumsum().searchsorted(exception_counts)
        exception_squares = squared_distances[farthest_first][cell_of_exception]
        squares_of_others = counts @ squared_distances - exception_squares.cumsum()
        others_vary_little = squares_of_others <= allowed_squares
        includes_open_cells = exception_counts >= in_open_cells
        dominating = exception_counts[others_vary_little & (exception_squares > 0) & includes_open_cells]
        if len(dominating):
            return int(dominating[0])
    return 0


def has_outlier(counts: _Counts, squares: float, min_count: int, edges: _Floats = EDGES, gap: float = _GAP) -> bool:
    """Return whether a few rows lie over `gap` times as far from the median as all others.

    A reader can subtract the usual rows from the variance, with a histogram or another group's deviation. So only rows
    of a similar size hide an outlier, whatever its share of the variance. The arguments are those of `exceptions`.
    """
    rows = int(counts.sum())
    # A person's own rows do not hide each other. With `table.person`, `min_count` exceeds the rows of ten persons.
    few_rows = max(_MOST_OUTLIERS, _MOST_OUTLIERS * min_count // 10)
    most_outliers = min(few_rows, min_count - 1, rows // 10)
    if most_outliers < 1:
        return False
    middles = np.concatenate([edges[:1], (edges[:-1] + edges[1:]) / 2, edges[-1:]])
    squared_distances = (middles - middles[counts.cumsum().searchsorted(rows / 2)]) ** 2
    if in_open_cells := counts[0] + counts[-1]:
        # These rows share the variance that the histogram does not explain.
        unexplained = squares - counts @ (middles - counts @ middles / rows) ** 2
        squared_distances[[0, -1]] += max(unexplained, 0) / in_open_cells
    farthest = np.sort(np.repeat(squared_distances, counts.clip(max=most_outliers + 1)))[-most_outliers - 1 :]
    return bool((farthest[1:] > gap**2 * farthest[:-1]).any())


def is_solvable(counts: _Counts) -> bool:
    """Whether a number has so few values that its moments give their counts."""
    return bool(np.count_nonzero(counts) <= _SOLVABLE_VALUES)


def has_rare_value(counts: _Counts, min_count: int) -> bool:
    """Return whether a histogram has a small count that could be solved from the column's moments."""
    return is_solvable(counts) and bool(is_small(counts, min_count).any())


def shows_few_rows(counts: _Counts, squares: float, min_count: int) -> bool:
    """Whether the exact mean and deviation must be withheld. The arguments are those of `exceptions`."""
    return bool(exceptions(counts, squares, min_count)) or has_rare_value(counts, min_count)


def may_show_rank(counts: _Counts, rank: int, min_count: int) -> bool:
    """Return whether the value of the row with this rank, counted from 1, may be shown as a quantile.

    `counts`: a fine histogram.

    The row is not among the few at either end, nor one of a few exceptions beside values that many rows share.
    """
    in_same_cell = counts[counts.cumsum().searchsorted(rank)]
    in_small_cells = counts[counts < min_count].sum()
    is_usual = max(in_same_cell, in_small_cells) >= min_count
    return bool(is_usual and min_count <= rank <= counts.sum() + 1 - min_count)


def is_suspect(own: _Floats, min_count: int, *, counts_sites: bool) -> bool:
    """Return whether a site's values could make a column's moments reveal a few rows or a few sites.

    Histograms of the column are only requested if this is true at some site.
    """
    if len(own) < max(min_count, 2):
        return bool(len(own))
    deviation = own.std()
    if not deviation or own.min() == own.max():
        return True
    counts = histogram((own - own.mean()) / deviation)
    # With margins, because the other sites' rows move the median, and raise the share that counts as nearly all.
    return (
        (counts_sites and is_solvable(counts))
        or shows_few_rows(counts, 16.0 * len(own), min_count)
        or has_outlier(counts, len(own), min_count, gap=_GAP - 0.5)
    )
