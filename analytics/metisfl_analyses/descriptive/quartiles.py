"""The median and the quartiles of a number, from histograms that become finer in each step. Pure.

A grid is a centre and a step, which is a power of ten, and each cell has the values that round to one multiple of the
step. The first grid has the step 0, which stands for a logarithmic one over all magnitudes. Each further grid spans the
cells of the quartiles, so extreme values have no effect on it.
"""

import math

import numpy as np

from metisfl.disclosure import values as rules
from metisfl_analyses.built_in import Counts, Floats, none_for_nan

_REACH = 600
CELLS = 2 * _REACH + 3
"""The number of cells in a histogram. The first and the last cell are open."""

_MAGNITUDES = np.logspace(-21, 21, _REACH + 1)


def histogram(values: Floats, grid: Floats) -> Counts:
    """Count the values in each cell of the grid. The result has the shape (CELLS,)."""
    return np.bincount(_edges(grid).searchsorted(values, "right"), minlength=CELLS)


def finer(counts: Counts, grid: Floats) -> Floats:
    """Return a finer grid, with 100 to 1,000 steps between the outer quartiles, or `grid` if it is already that fine.

    The centre is rounded, because sites see it.
    """
    cells = counts.cumsum().searchsorted(_ranks(counts))
    low, high = _edges(grid)[[cells.min() - 1, cells.max()]]
    # Where the quartiles are equal, the search ends at twelve digits.
    step = _floor_to_power_of_ten(max((high - low) / 100, 1e-11 * max(-low, high), 1e-21))
    current_step = grid[1]
    if 0 < current_step <= step:
        return grid
    centre = round((low + high) / 200 / step) * 100 * step  # The midpoint, rounded to a multiple of 100 steps.
    return np.array([centre, step])


def differ_in_scale(counts: Counts) -> bool:
    """Return whether a positive quartile is so much smaller than the upper one that rounding leaves it hardly a digit.

    All quartiles are rounded to the same step. `counts` is the histogram on the first, logarithmic grid. The result is
    False if the lower quartile is negative, because values such as changes may well be near 0.
    """
    cells = counts.cumsum().searchsorted(_ranks(counts)[:, 0])
    zero_cell = _REACH + 1
    if cells[0] < zero_cell:
        return False
    logarithmic_edges = _edges(np.zeros(2))
    upper_edges = logarithmic_edges.take(cells[cells > zero_cell], mode="clip")
    return bool(len(upper_edges) and 50 * upper_edges[0] < upper_edges[-1])


def of(counts: Counts, grid: Floats, min_count: int, *, shows_count: bool) -> list[float]:
    """Return the three quartiles of a histogram, with NaN for withheld ones, followed by the largest rounding step.

    A quartile that falls between two rows is their mean, as in SAS and Stata. That tells of the number of rows, so it
    is the lower one unless the table `shows_count`. A value that few rows have is rounded to at most a tenth of its
    distance from the nearest other quartile.
    """
    ranks = _ranks(counts)[:, : 2 if shows_count else 1]
    cells = counts.cumsum().searchsorted(ranks)
    (centre, grid_step) = grid.tolist()
    values = centre + grid_step * (cells.mean(axis=1) - _REACH - 1)

    quartiles = []
    steps = [grid_step]
    for value, quartile_ranks, quartile_cells in zip(values.tolist(), ranks, cells, strict=True):
        if not all(rules.may_show_rank(counts, rank, min_count) for rank in quartile_ranks):
            quartiles.append(math.nan)
            continue
        digits = 1 - round(math.log10(grid_step))  # One more, for the mean of two cells.
        if counts[quartile_cells].min() < min_count:
            distance = min((abs(value - other) for other in values if other != value), default=0)
            steps.append(_floor_to_power_of_ten(max(distance / 10, grid_step)))
            digits = -round(math.log10(steps[-1]))
        quartiles.append(round(value, digits) + 0.0)  # The addition removes a negative zero.
    return [*quartiles, math.nan if np.isnan(quartiles).all() else max(steps)]


def fields(found: Floats) -> dict[str, float | None]:
    """Return the fields of a `Cell`, from the result of `of`."""
    names = ("lower_quartile", "median", "upper_quartile", "quartile_step")
    return dict(zip(names, map(none_for_nan, found.tolist()), strict=True))


def _edges(grid: Floats) -> Floats:
    """Return the CELLS - 1 edges between the cells of a grid. A step of 0 stands for the logarithmic grid."""
    centre, step = grid
    if step <= 0:
        return np.concatenate([-_MAGNITUDES[::-1], _MAGNITUDES])
    return np.asarray(centre + step * np.arange(-_REACH - 0.5, _REACH + 1), np.float64)


def _ranks(counts: Counts) -> Counts:
    """Return the ranks, from 1, of the two rows between which each quartile lies, with the shape (3, 2).

    Both ranks are equal unless the quartile falls exactly between two rows.
    """
    quarters = counts.sum() * np.arange(1, 4)
    return np.column_stack([(quarters + 3) // 4, quarters // 4 + 1])


def _floor_to_power_of_ten(most: float) -> float:
    return float(f"1e{math.floor(math.log10(most) + 1e-9)}")
