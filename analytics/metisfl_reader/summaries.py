"""Recognises rows that hold totals, means and the like of other rows. Tables and a simulation's traces use it.

A label alone proves little, because Max is a name, SD is a state, and a gastrectomy can be total or subtotal.
"""

import re
from collections.abc import Callable, Mapping, Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

type Numbers = Sequence[NDArray[np.float64]]
"""The columns of numbers, each with shape (rows,) and NaN for missing values."""

_TOTAL = (
    r"(grand |sub[ -]?|sous-)?tota(l|ls|le|al|ux)|sum|summe|(gesamt|zwischen|teil)(summe|ergebnis)|(ins)?gesamt|suma"
)
_MEAN = "mean|average|avg|mittelwert|durchschnitt|moyenne|promedio"
_STATISTICS: dict[str, Callable[[Any], Any]] = {
    f"{_TOTAL}|somme|ergebnis|overall|all|合计|合計|总计|итого": np.sum,
    f"{_MEAN}|media|平均": np.mean,
    "median": np.median,
    r"sd|std|stdev|st\.? ?dev|standard deviation|standardabweichung": lambda values: np.std(values, ddof=1),
    "min|minimum": np.min,
    "max|maximum": np.max,
    "n|count|anzahl": len,
}
LABEL = rf"(^|[^a-z0-9])({'|'.join(_STATISTICS)})($|[^a-z0-9])"
"""A regular expression that every label of a summary contains, if case is ignored. It is valid in Python and in RE2."""

_PLAIN = re.compile(
    rf"\W*({_TOTAL}|{_MEAN}|median|standard deviation|std|stdev|minimum|maximum|合计|合計|总计|итого)"
    r"(\W+sd)?(\W*\(.*\)|\W+n ?= ?\d+)?\W*",
    re.IGNORECASE,
)
_CHECKED_ROWS = 30
_LEAST_SUMMED = 5
_FAR = 1.5
_SAMPLE_ROWS = 100


def is_plain_label(text: str) -> bool:
    """Return whether the text is a word such as Total or Mean, with at most a remark such as (n=50)."""
    return _PLAIN.fullmatch(text) is not None


def labelled_summary(labels: Mapping[int, str], numbers: Numbers, *, exact: bool = False) -> int | None:
    """Return the first row whose label names a statistic that its numbers really are, such as a Total that is the sum.

    The result is None if there is no such row. `labels` maps rows, in ascending order, to the cells of one column that
    contain LABEL. With `exact`, a total must be the exact sum in at least two columns, because small numbers often
    agree by chance.
    """
    if not numbers or not labels:
        return None

    rows = list(labels)
    examples = np.ones(len(numbers[0]), np.bool_)
    examples[rows] = False
    confirmed = []
    for index, row in enumerate(rows[:_CHECKED_ROWS]):
        if exact and sum(abs(values[row]) > 1 for values in numbers) < 2:
            continue

        # A summary covers the rows since the previous label, those up to the next one, or all examples.
        above = slice(rows[index - 1] + 1 if index else 0, row)
        below = slice(row + 1, rows[index + 1] if index + 1 < len(rows) else None)
        statistics = _statistics_named(labels[row])
        blocks = (above, below, examples)
        fits = any(_summarises(row, block, statistic, numbers) for statistic in statistics for block in blocks)
        # A total can also be a count, or be older than some of its rows.
        is_total = np.sum in statistics and not exact
        if fits or (is_total and (_summarises(row, examples, len, numbers) or _exceeds(row, examples, numbers))):
            confirmed.append(row)

    # Among many rows with such a word, a few agree by chance.
    return confirmed[0] if 2 * len(confirmed) >= min(len(rows), _CHECKED_ROWS) else None


def _statistics_named(label: str) -> list[Callable[[Any], Any]]:
    return [statistic for words, statistic in _STATISTICS.items() if re.search(rf"\b({words})\b", label, re.IGNORECASE)]


def unlabelled_total(numbers: Numbers) -> int | None:
    """Return a row that is the sum of all others in two columns or more, and in more than a twentieth of them. With
    one column, only the last row is considered."""
    # For each row, count the columns in which it is the total. A total is half of its column's sum.
    columns_by_row: dict[int, int] = {}
    for values in numbers:
        if len(values) <= _LEAST_SUMMED:
            return None
        # A total is at least the sum of any other rows, which rules out most columns quickly.
        largest = np.fmax.reduce(values)
        if not largest > 0 or 2.001 * largest < np.nansum(values[:_SAMPLE_ROWS]):
            continue
        total = np.sum(values, where=~np.isnan(values))  # nansum would copy the column.
        if np.isclose(total, 2 * largest, rtol=1e-6) and np.count_nonzero(values > 0) > _LEAST_SUMMED:
            row = int(np.nanargmax(values))
            columns_by_row[row] = columns_by_row.get(row, 0) + 1

    for row, column_count in columns_by_row.items():
        filled_count = sum(not np.isnan(values[row]) for values in numbers)
        if column_count > max(1, filled_count // 20) or (filled_count == 1 and row == len(numbers[0]) - 1):
            return row
    return None


def is_mean_of_others(row: int, numbers: Numbers) -> bool:
    return _summarises(row, np.arange(len(numbers[0])) != row, np.mean, numbers) if numbers else False


def _exceeds(row: int, examples: NDArray[np.bool_], numbers: Numbers) -> bool:
    """Return whether each number of the row is far above all examples."""
    filled_columns = [values for values in numbers if np.isfinite(values[row])]
    largest = (np.fmax.reduce(values, where=examples, initial=0) for values in filled_columns)
    return bool(filled_columns) and all(
        0 < _FAR * most < values[row] for most, values in zip(largest, filled_columns, strict=True)
    )


def _summarises(row: int, block: Any, statistic: Callable[[Any], Any], numbers: Numbers) -> bool:
    """Return whether most numbers of the row are the statistic of the block, up to the digits that the row shows."""
    agreeing = 0
    compared = 0
    for values in numbers:
        value = values[row]
        if not np.isfinite(value):
            continue
        others = values[block]
        others = others[np.isfinite(others)]
        if len(others) > 1 and others.min() == others.max() == value:
            continue  # A constant says nothing.

        compared += 1
        if len(others) > 1:
            decimals = len(np.format_float_positional(value).partition(".")[2])
            # Allow half a unit of the last digit. A whole number below 10 must be exact.
            rounding = 0.501 * 10.0**-decimals if decimals or abs(value) >= 10 else 0
            agreeing += bool(abs(statistic(others) - value) <= rounding + 1e-9 * abs(value))
    return 2 * agreeing > compared
