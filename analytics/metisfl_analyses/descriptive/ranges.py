"""Ranges for the counts and statistics that a baseline table withholds. Pure.

Each range contains the true value, and is computed from the cells as they are shown, so it tells a reader nothing new.
A rounded count would: if 39 rows are divided into a hidden cell and one of about 40, the hidden cell has one row.
"""

import math
from itertools import combinations, groupby
from typing import NamedTuple

import numpy as np

from metisfl.api.analyses import Cell, Characteristic, Group, TableResult
from metisfl_analyses.built_in import Floats, outwards, round_step, rounded


class _Moments(NamedTuple):
    """The least and the most that a mean and a standard deviation can be. Each has the shape (2,)."""

    mean: Floats
    deviation: Floats


class _Bounded(NamedTuple):
    """A cell, and the least and the most that its count can be."""

    cell: Cell
    least: int
    most: int


def with_ranges(table: TableResult) -> TableResult:
    """Return the table with ranges for its large withheld counts, their totals, and the statistics of both.

    Such a cell comes with a `count_least`, or with a rounded count if release 0.7.0 or earlier has stored it.
    """
    lines = []
    for _, of_column in groupby(table.characteristics, lambda line: line.column):
        column = list(of_column)
        by_group = [
            _bounded([line.cells[index] for line in column], group.rows or 0, table.min_count)
            for index, group in enumerate(table.groups)
        ]
        for line, bounded in zip(column, zip(*by_group, strict=True), strict=True):
            cells, least, most = zip(*bounded, strict=True)
            total = line.total
            if total is not None and table.rows and any(cell.count is None for cell in cells):
                has_range = sum(least) > 0 and sum(most) >= table.min_count
                total = _with_count_range(total, sum(least), sum(most)) if has_range else _without_count(total)
            with_counts = line.model_copy(update={"cells": list(cells), "total": total})
            lines.append(_with_statistics(with_counts, table.groups, table.min_count))
    return table.model_copy(update={"characteristics": lines})


def _bounded(cells: list[Cell], rows: int, min_count: int) -> list[_Bounded]:
    """Return the cells of one column in a group of `rows`, with the bounds that follow from its exact counts."""
    bounded = [_Bounded(cell, cell.count or 0, cell.count or 0) for cell in cells]
    withheld = [index for index, cell in enumerate(cells) if cell.count is None or cell.rounded]
    rest = rows - sum(cell.count or 0 for cell in cells if not cell.rounded)
    large = [index for index in withheld if cells[index].count_least or cells[index].count]
    small_cells = len(withheld) - len(large)
    slack = rest - small_cells - len(large) * min_count

    # A range says which cell is the large one. That would reveal 1 and 11 in a group of 12. And if a group of 20 could
    # have a range, its absence would reveal 10 and 10.
    could_all_be_at_limit = rest == rows == len(withheld) * (min_count - 1)
    has_ranges = bool(large) and slack > 0 and not could_all_be_at_limit
    for index in withheld:
        cell = cells[index]
        if not has_ranges:
            if index in large:  # A mean also says that a cell is large.
                cell = _without_count(cell) if slack > 0 else Cell()
            bounded[index] = _Bounded(cell, 0, rest)
        elif index in large:
            least = max(rest - small_cells * (min_count - 1), min_count) if len(large) == 1 else min_count
            bounded[index] = _Bounded(_with_count_range(cell, least, min_count + slack), least, min_count + slack)
        else:
            bounded[index] = _Bounded(cell, 1, min(1 + slack, min_count - 1))
    return bounded


def _without_count(cell: Cell) -> Cell:
    fields = dict.fromkeys(("count", "count_least", "count_most", "percent", "percent_least", "percent_most"))
    return cell.model_copy(update={**fields, "rounded": cell.mean is not None})


def _with_count_range(cell: Cell, least: int, most: int) -> Cell:
    return cell.model_copy(update={"count": None, "count_least": least, "count_most": most, "rounded": True})


def _with_statistics(line: Characteristic, groups: list[Group], min_count: int) -> Characteristic:
    """Return the line with ranges for the percentages, moments and difference that depend on a rounded cell.

    A group's rounded mean and deviation remain beside their ranges. All other values that get a range become None.
    """
    cells = [_cell_with_ranges(line, cell, group.rows) for cell, group in zip(line.cells, groups, strict=True)]
    line = line.model_copy(update={"cells": cells})
    if line.total is None:
        return line
    total = line.total
    if line.kind != "Number":
        total = _cell_with_ranges(line, total, sum(group.rows or 0 for group in groups))
    if not any(cell.rounded for cell in cells):
        return line.model_copy(update={"total": total})

    # A count of 0 has no mean, but it is a share like any other.
    cells_with_values = [
        (cell, group.rows)
        for cell, group in zip(cells, groups, strict=True)
        if (cell.count if line.kind == "Number" else group.rows) != 0
    ]
    moments_or_none = [_moments(line, cell, rows) for cell, rows in cells_with_values]
    moments = [cell_moments for cell_moments in moments_or_none if cell_moments]
    all_are_known = len(moments) == len(cells_with_values)
    if line.kind == "Number":
        total = total.model_copy(update={"mean": None, "deviation": None})
        if all_are_known:
            sizes = np.array([_most_values(cell, rows) for cell, rows in cells_with_values], np.float64)
            most_missing = (min_count - 1) * sum(cell.rounded for cell in cells)
            total = _with_moment_ranges(total, _pooled_moments(moments, sizes, most_missing))
    least, most = _difference_range(moments) if all_are_known else (None, None)
    fields = {"total": total, "standardised_difference": None, "difference_least": least, "difference_most": most}
    return line.model_copy(update=fields)


def _most_values(cell: Cell, rows: int | None) -> int | None:
    """Return the most values that a cell can have. A rounded count is only bounded by the rows of its group."""
    return rows if cell.rounded else cell.count


def _cell_with_ranges(line: Characteristic, cell: Cell, rows: int | None) -> Cell:
    """Return a rounded cell with the ranges of its moments or its percentage, and any other cell unchanged."""
    moments = _moments(line, cell, rows)
    if not cell.rounded or moments is None:
        return cell
    if line.kind == "Number":
        return _with_moment_ranges(cell, moments)
    least, most = outwards(100 * moments.mean[0], 100 * moments.mean[1], 1)
    return cell.model_copy(update={"percent": None, "percent_least": least, "percent_most": most})


def _moments(line: Characteristic, cell: Cell, rows: int | None) -> _Moments | None:
    """Return the ranges in which a cell's true mean and standard deviation lie, or None if the cell is hidden.

    For a count, the mean is its share p, and the deviation is √(p·(1 - p)).
    """
    if not rows:
        return None
    if line.kind != "Number":
        counts = [cell.count_least, cell.count_most] if cell.count is None else [cell.count, cell.count]
        if None in counts:
            return None
        shares = np.array(counts, np.float64) / rows
        # The deviation is smallest at an end of the range, and largest at the share nearest to one half.
        candidates = np.append(shares, np.clip(0.5, *shares))
        deviations = np.sqrt(candidates * (1 - candidates))
        return _Moments(shares, np.array([deviations.min(), deviations.max()]))
    if cell.mean is None or cell.deviation is None or (cell.rounded and rows <= 5):
        return None
    step = _largest_step(cell.mean, cell.deviation, rows) if cell.rounded else 0
    return _Moments(_around(cell.mean, step / 2), _around(cell.deviation, step / 2).clip(0))


def _largest_step(mean: float, deviation: float, rows: int) -> float:
    """Return an upper bound of the step to which `result` has rounded a mean and a deviation.

    That step is the next round one above 4·deviation / rows, for the true deviation, which is at most half a step
    larger than the rounded one. For a column of codes, it is at least 2 / rows.
    """
    least = 4 * deviation / (rows - 5)
    if all(rounded(moment, 2 / rows) == moment for moment in (mean, deviation)):
        least = max(least, 2 / rows)
    return round_step(least) if least else 0


def _pooled_moments(moments: list[_Moments], sizes: Floats, missing: int) -> _Moments | None:
    """Return the ranges of the moments of all groups together, if they can be bounded.

    `sizes` are the most values that each group can have. Together, the groups have at most `missing` fewer.
    """
    count = sizes.sum()
    if count - missing <= len(sizes):
        return None
    means, deviations = np.array(moments).swapaxes(0, 1)
    mean = _weighted_mean(means, sizes, missing)

    # The variance is that within the groups plus that between them. Each array holds a lower and an upper bound,
    # so it is reversed where it is subtracted, or where its factor falls as the count rises.
    offsets = means - mean[::-1]
    distances = np.column_stack([_nearest_to_zero(offsets), np.abs(offsets).max(axis=1)])
    counts = np.array([count - missing, count])
    within = _weighted_mean(deviations**2, sizes - 1, missing) * (counts - len(sizes)) / (counts - 1)
    between = _weighted_mean(distances**2, sizes, missing) * (counts / (counts - 1))[::-1]
    return _Moments(mean, np.sqrt((within + between).clip(0)))


def _weighted_mean(ranges: Floats, weights: Floats, missing: int) -> Floats:
    """Return the range of the mean if the weights can be `missing` smaller in all. `ranges`: shape (groups, 2)."""
    shift = np.ptp(ranges, axis=0) * missing / (weights.sum() - missing)
    return np.asarray(weights @ ranges / weights.sum() + shift * [-1, 1], np.float64)


def _difference_range(moments: list[_Moments]) -> tuple[float, float] | tuple[None, None]:
    """Return the range of `across_groups.standardised_difference`, if it has a limit."""
    least = most = 0.0
    for one, other in combinations(moments, 2):
        offsets = one.mean - other.mean[::-1]
        if not offsets.any():
            continue
        narrowest, widest = np.sqrt((one.deviation**2 + other.deviation**2) / 2)
        if not narrowest:
            return None, None
        least = max(least, _nearest_to_zero(offsets) / widest)
        most = max(most, np.abs(offsets).max() / narrowest)
    return outwards(least, most, 2) if len(moments) > 1 else (None, None)


def _with_moment_ranges(cell: Cell, moments: _Moments | None) -> Cell:
    """Return the cell with the lower and upper bounds of its mean and deviation, rounded outwards."""
    if moments is None:
        return cell
    fields = {}
    for name, (least, most) in moments._asdict().items():
        # The ends keep the first digit of half their distance.
        places = -math.floor(math.log10((most - least) / 2) + 1e-9) if most > least else 12
        fields[f"{name}_least"], fields[f"{name}_most"] = outwards(least, most, places)
    return cell.model_copy(update=fields)


def _around(value: float, error: float) -> Floats:
    return np.array([value - error, value + error], np.float64)


def _nearest_to_zero(ranges: Floats) -> Floats:
    """Return the smallest absolute value in each range. `ranges`: shape (…, 2)."""
    return np.asarray(np.abs(np.clip(0, ranges[..., 0], ranges[..., 1])), np.float64)
