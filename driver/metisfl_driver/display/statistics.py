"""A table's statistics for a terminal."""

from collections.abc import Iterator, Sequence

import numpy as np

from metisfl.api.statistics import Bin, CategoryCount, ColumnStatistics, StatisticsDocument
from metisfl.display.formatting import printable
from metisfl.text import number, plural
from metisfl_analyses.presenting import excluded_lines
from metisfl_driver.display.columns import in_columns

_BARS = " ▁▂▃▄▅▆▇█"
_WIDTH = 20
_PERCENTS = ("5", "25", "50", "75", "95")


def statistics_lines(document: StatisticsDocument) -> Iterator[str]:
    """Yield a table's statistics as lines: the numeric columns, the categories, and notes on what is hidden."""
    if document.count_error is not None:
        yield from _private_lines(document, document.count_error)
        return
    yield (
        f"{plural(document.rows, 'training row')} of {plural(document.learners, 'learner')}; "
        f"counts below {document.min_count} are merged with others"
    )
    yield from map(printable, excluded_lines(document.excluded))

    numeric_columns = [column for column in document.columns if column.mean is not None]
    if numeric_columns:
        heading = ["column", "missing", "mean", "deviation", *(f"{percent} %" for percent in _PERCENTS), "histogram"]
        rows = [_number_row(column, document) for column in numeric_columns]
        yield ""
        yield from _aligned([heading, *rows])
    yield from _category_lines(document)

    rounded = [printable(column.name) for column in document.columns if column.rounded]
    if rounded:
        yield f"mean and deviation are rounded, to hide a small count: {', '.join(rounded)}"
    for column in document.columns:
        if not column.learners:
            yield f"{printable(column.name)}: too few learners have enough values to be counted"
        elif column.learners < document.learners:
            yield f"{printable(column.name)}: only {column.learners} of the learners have enough values to be counted"


def _private_lines(document: StatisticsDocument, count_error: float) -> Iterator[str]:
    """Yield the lines for statistics with differential privacy, whose counts have the error `count_error`."""
    units = plural(document.rows, "person" if document.unit == "Person" else "training row")
    yield f"{units} of {plural(document.learners, 'learner')}, with noise: each count below is ± {count_error:.0f}"
    rows = [_private_number_row(column, document) for column in document.columns if column.mean is not None]
    if rows:
        yield ""
        yield from _aligned([["column", "missing", "mean", "deviation"], *rows])
    yield from _category_lines(document)
    yield ""
    yield f"the noise gives {document.guarantee}"
    if not all(column.missing for column in document.columns):
        yield "a number of missing values is unknown if it is too small to tell from the noise"


def _private_number_row(column: ColumnStatistics, document: StatisticsDocument) -> list[str]:
    error = float(f"{column.mean_error:.2g}")  # Two digits, which are then printed without an exponent.
    deviation = "too few rows" if column.too_few_rows else number(column.deviation or 0, 3)
    return [
        printable(column.name),
        _missing_count_text(column, document),
        f"{_number(column.mean)} ± {error:g}",
        deviation,
    ]


def _category_lines(document: StatisticsDocument) -> Iterator[str]:
    """Yield a heading and a bar chart of the counts for each categorical column."""
    for column in document.columns:
        if column.categories:
            largest_count = max(category.count for category in column.categories) or 1
            rows = [
                [f"  {_label(category)}", str(category.count), _bar(category.count / largest_count)]
                for category in column.categories
            ]
            yield ""
            yield f"{printable(column.name)} (missing: {_missing_count_text(column, document)})"
            yield from _aligned(rows)


def _number_row(column: ColumnStatistics, document: StatisticsDocument) -> list[str]:
    values = [column.mean, column.deviation, *map(column.quantiles.get, _PERCENTS)]
    return [
        printable(column.name),
        _missing_count_text(column, document),
        *map(_number, values),
        _sparkline(column.histogram),
    ]


def _number(value: float | None) -> str:
    return "-" if value is None else number(value)


def _missing_count_text(column: ColumnStatistics, document: StatisticsDocument) -> str:
    if document.count_error is not None:
        return str(column.missing or "unknown")
    return f"<{document.min_count}" if column.missing is None else str(column.missing)


def _sparkline(bins: Sequence[Bin]) -> str:
    """Draw a histogram's density. As on the web page, the open bins at the ends have the mean width of the others."""
    edges = np.array([histogram_bin.upper for histogram_bin in bins[:-1]], np.float64)
    if len(edges) < 2:
        return ""

    mean_width = (edges[-1] - edges[0]) / (len(edges) - 1)
    edges = np.array([edges[0] - mean_width, *edges, edges[-1] + mean_width])

    # Redistribute the counts to bars of equal width, by interpolating their running total.
    counts_below = np.cumsum([0, *(histogram_bin.count for histogram_bin in bins)])
    bar_edges = np.linspace(edges[0], edges[-1], _WIDTH + 1)
    heights = np.diff(np.interp(bar_edges, edges, counts_below))

    # Round up, so that a small count is visible, but not because of a floating-point error.
    highest = heights.max() or 1
    levels = len(_BARS) - 1
    bar_levels = [int(np.ceil(levels * height / highest - 1e-9)) for height in heights]
    return "".join(_BARS[level] for level in bar_levels)


def _bar(fraction: float) -> str:
    return _BARS[-1] * int(np.ceil(_WIDTH * fraction))


def _label(category: CategoryCount) -> str:
    values = list(category.values)
    if category.includes_missing:
        values.append("missing")
    return printable(" or ".join(values))


def _aligned(rows: Sequence[Sequence[str]]) -> list[str]:
    """Return a table's lines, with the first and the last column aligned to the left."""
    return in_columns(rows, right=range(1, len(rows[0]) - 1))
