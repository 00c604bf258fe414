"""Computes the parts of dates. Pure.

A date is a number of days since 1970 on the local calendar, so no time zone is involved here. Its fraction is the hour.
"""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.spec.derived import recipe_of
from metisfl.spec.expressions import day_of
from metisfl.spec.table import ColumnSpec, ColumnType, DatePart, TableSpec, TimeSpec

_FIRST_YEAR = 1970
_FIRST_WEEKDAY = 3
"""1 January 1970 was a Thursday, and Monday is 0."""

_MONTHS = {name: number for number, name in enumerate(DatePart.MONTH.values or (), 1)}
_RANGES = (range(1800, 2200), range(1, 13), range(1, 32))
"""The possible years, months and days. Other numbers are codes for a missing value."""


def part_of(dates: NDArray[np.float64], part: DatePart, time: TimeSpec | None = None) -> NDArray[np.float64]:
    """Return a part of each date: a number of years, or else an index into `part.values`. A missing date gives NaN.

    Elapsed counts whole months, so that its statistics show no days. With `time`, it stops at the last month that is
    trained on, because a model would continue a trend without limit.
    """
    known = np.nan_to_num(dates)
    days = np.floor(known)
    match part:
        case DatePart.HOUR:
            values = np.rint((known - days) * 24)
        case DatePart.WEEKDAY:
            values = (days + _FIRST_WEEKDAY) % 7
        case DatePart.MONTH:
            values = _months_since_1970(days) % 12
        case DatePart.YEAR:
            values = _months_since_1970(days) // 12 + _FIRST_YEAR
        case DatePart.ELAPSED:
            last_day = np.inf if time is None else day_of(time.first_day) - 1
            values = _months_since_1970(np.minimum(days, last_day)) / 12 + _FIRST_YEAR
    return np.where(np.isnan(dates), np.nan, values)


def dates_of(columns: Mapping[str, NDArray[Any]], table: TableSpec) -> NDArray[np.float64]:
    """Return the date of `table.time` in each row, or NaN where it is missing."""
    assert table.time is not None
    declared = [recipe_of(table).columns[name] for name in table.time.columns]
    if declared[0].type is ColumnType.DATE:
        return columns[table.time.column]
    return joined_dates(columns, declared)


def joined_dates(columns: Mapping[str, NDArray[Any]], declared: Sequence[ColumnSpec]) -> NDArray[np.float64]:
    """Return the dates that are spread over the columns `declared`: the year, and then perhaps the month and the day.

    A row that lacks one of them, or has an impossible one, gets NaN.
    """
    numbers = np.ones((len(_RANGES), len(columns[declared[0].name])))
    for index, column in enumerate(declared):
        values = columns[column.name]
        if column.values is not None:
            meanings = [int(text) if text.isdecimal() else _MONTHS.get(text[:3].title(), 0) for text in column.values]
            values = np.where(values < 0, np.nan, np.take(meanings, values, mode="clip"))
        numbers[index] = np.where(np.isin(values, _RANGES[index]), values, np.nan)
    year, month, day = np.nan_to_num(numbers)
    months = (12 * (year - _FIRST_YEAR) + month - 1).astype(np.int64).astype("datetime64[M]")
    return np.where(np.isnan(numbers).any(axis=0), np.nan, months.astype("datetime64[D]").astype(np.float64) + day - 1)


def sides_of(dates: NDArray[np.float64], time: TimeSpec) -> tuple[NDArray[np.bool_], NDArray[np.bool_]]:
    """Return which dates are before `time.held_out_from`, and which are not. A missing date is on neither side."""
    first_day = day_of(time.first_day)
    return dates < first_day, dates >= first_day


def _months_since_1970(days: NDArray[np.float64]) -> NDArray[np.float64]:
    return days.astype("datetime64[D]").astype("datetime64[M]").astype(np.float64)
