"""Rounds a mean and a deviation whose digits would reveal a hidden count or an outlier."""

import math
from decimal import Decimal

import numpy as np
from numpy.typing import NDArray

from metisfl.tables.questions import ColumnTotals, Grid

_FREE_VALUES = 4
"""How many more distinct values than bins a column needs so that its bins do not reveal the sum of its values."""


def hiding_missing(
    totals: ColumnTotals, edges: NDArray[np.float64], counts: NDArray[np.int64], bins: int, min_count: int
) -> tuple[float, float]:
    """Return the mean and deviation of a column with a few missing values, rounded so that they hide that count.

    `edges`, `counts`: its fine histogram.

    Values are often multiples of a unit, and then only the true count makes the exact mean a possible one. The steps
    are so wide that every count gives a possible mean.
    """
    assert totals.mean is not None
    assert totals.deviation
    rows = totals.count + totals.missing
    occupied_cells = np.flatnonzero(counts[1:-1])
    # The unit is at most the distance between two neighbouring values.
    spans = edges[occupied_cells[1:] + 1] - edges[occupied_cells[:-1]]
    unit = float(spans.min()) if len(spans) else totals.deviation

    mean_step = 2 * unit / rows
    if len(occupied_cells) < bins + _FREE_VALUES:
        # The bins show the sum, except for the missing values in one of them.
        mean_step = max(mean_step, min_count * max(unit, totals.deviation) / rows)

    deviation_step = _round_step(mean_step * max(1, unit / totals.deviation))
    mean = _rounded(totals.mean, _round_step(mean_step))
    deviation = _rounded(totals.deviation, deviation_step) or _nearest_power_of_ten(totals.deviation)
    return mean, deviation


def hiding_exceptions(totals: ColumnTotals, usual: float, exceptions: int, min_count: int) -> tuple[float, float]:
    """Return a mean and a deviation that hide a few exceptions in a column whose other rows are near the `usual` value.

    Examples are zeros with three ones, or costs with one typo. The exact moments would reveal the number of exceptions,
    or the value of a single one.

    The mean is therefore the usual value, and the deviation is the power of ten that it would have with `min_count`
    exceptions.
    """
    assert totals.mean is not None
    assert totals.deviation
    around_usual = math.hypot(totals.deviation, totals.mean - usual)
    return usual, _nearest_power_of_ten(around_usual * math.sqrt(min_count / exceptions))


def hiding_outlier(totals: ColumnTotals) -> tuple[float, float]:
    """Return a mean and a deviation that show only the rough size of an outlier, and still scale the column well.

    No row moves the mean by more than a standard error. The deviation becomes the power of two that the edges of the
    histogram show anyway.
    """
    assert totals.mean is not None
    assert totals.deviation
    deviation = Grid.around(totals.mean, totals.deviation).width
    standard_error = deviation / math.sqrt(totals.count + totals.missing)
    return _rounded(totals.mean, _round_step(2 * standard_error)), deviation


def hiding_rare_value(totals: ColumnTotals) -> tuple[float, float]:
    """Return the rounded mean and deviation of a column with so few distinct values that exact ones would reveal a
    rare one.
    """
    assert totals.mean is not None
    assert totals.deviation
    step = _round_step(totals.deviation / 4)
    return _rounded(totals.mean, step), _rounded(totals.deviation, step)


def hiding_sites(totals: ColumnTotals) -> tuple[float, float]:
    """Return a coarse mean and deviation for a column that varies at too few sites, whose sums exact ones would reveal.

    Only the order of magnitude remains, which is enough to scale the column.
    """
    assert totals.mean is not None
    assert totals.deviation
    return _rounded(totals.mean, _round_step(2 * totals.deviation)), _nearest_power_of_ten(totals.deviation)


def _round_step(step: float) -> Decimal:
    """Round a step up to 1, 2 or 5 times a power of ten."""
    power = Decimal(10) ** math.floor(math.log10(step))
    return next(factor * power for factor in (1, 2, 5, 10, 20) if factor * power >= Decimal(step))


def _rounded(value: float, step: Decimal) -> float:
    return float(round(Decimal(value) / step) * step)


def _nearest_power_of_ten(value: float) -> float:
    return float(Decimal(10) ** round(math.log10(value)))
