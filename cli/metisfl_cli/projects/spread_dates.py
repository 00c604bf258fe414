"""Finds the dates that are spread over several columns, such as year, month and day, and divides rows by them."""

import re
from collections.abc import Sequence
from typing import Any, NamedTuple

import click
import numpy as np
from numpy.typing import NDArray

from metisfl.spec.table import ColumnSpec, DatePart, comparable
from metisfl.tables.date_parts import joined_dates, sides_of
from metisfl_cli.projects.dates import choose_time
from metisfl_reader.date_drafts import LEAST_DAYS
from metisfl_reader.reading import TableRows

type Json = dict[str, Any]

_YEAR = re.compile("(.*)(?:year|yr)(.*)")
_MONTH_AND_DAY = ("month|mnth|mon?", "day ?of ?month|day|dy")
_WEEK = 7


class SpreadDate(NamedTuple):
    names: list[str]
    """The column of the year, and then those of the month and the day, as far as the table has them."""

    days: list[NDArray[np.float64]]
    """For each file, the date of each row."""


def names_year(heading: str) -> bool:
    return _YEAR.fullmatch(comparable(heading)) is not None


def spread_dates(table: Json, files: Sequence[TableRows]) -> list[SpreadDate]:
    """Return a date for each input with years. Its other columns have matching headings, as YrSold and MoSold do."""
    inputs = {
        comparable(column["name"]): column
        for column in table["columns"]
        if column["type"] in ("Number", "Category") and column["name"] != table["target"] and "optional" not in column
    }
    dates = []
    for heading in inputs:
        if not (year := _YEAR.fullmatch(heading)):
            continue
        before, after = map(re.escape, year.groups())
        columns = [inputs[heading]]
        for words in _MONTH_AND_DAY:
            other = next(filter(re.compile(f"{before}({words}){after}").fullmatch, inputs), None)
            if other is None:
                break
            columns.append(inputs[other])
        if date := _longest_date(columns, files):
            dates.append(date)
    return dates


def with_spread_time(table: Json, dates: Sequence[SpreadDate], year: str) -> Json:
    """Return the table with a `table.time` for the date whose years are in `year`. Raises click.ClickException."""
    date = next((each for each in dates if comparable(each.names[0]) == comparable(year)), None)
    if date is None:
        raise click.UsageError(f"--time: not all files have a column '{year}' with dates, or with years such as 2020")
    days = np.concatenate(date.days)
    time = choose_time(date.names[0], days[~np.isnan(days)])
    fields = dict(zip(("column", "month", "day"), date.names, strict=False))

    # As with the parts of a date, a model learns nothing about later years or months from a short period.
    period = np.ptp(days[sides_of(days, time)[0]])
    unseen = [
        name
        for name, part in zip(date.names, (DatePart.YEAR, DatePart.MONTH), strict=False)
        if period < LEAST_DAYS[part]
    ]
    columns = [{**column, "auxiliary": True} if column["name"] in unseen else column for column in table["columns"]]
    return {**table, "columns": columns, "time": {**fields, "heldOutFrom": time.held_out_from}}


def _longest_date(columns: Sequence[Json], files: Sequence[TableRows]) -> SpreadDate | None:
    """Return the date of as many of the first columns as give one in most rows; None if the first has no years."""
    declared = [ColumnSpec.model_validate(column) for column in columns]
    if len(declared) > 2 and not any((rows.columns[declared[2].name] > _WEEK).any() for rows in files):
        declared.pop()  # It has weekdays.
    while declared:
        days = [joined_dates(rows.columns, declared) for rows in files]
        if np.isnan(np.concatenate(days)).mean() < 0.5:
            return SpreadDate([column.name for column in declared], days)
        declared.pop()
    return None
