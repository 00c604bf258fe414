"""Completes the dates in a draft of `spec.table` with their parts, and finds the format in each site's file."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import click
import numpy as np
from numpy.typing import NDArray

from metisfl.spec.table import DatePart, TimeSpec, comparable
from metisfl.tables.date_parts import sides_of
from metisfl_reader.date_drafts import DateColumn, ReadDates, first_held_out_day, has_times, useful_parts
from metisfl_reader.dates import to_days
from metisfl_reader.draft import Draft, Note
from metisfl_reader.errors import TableError
from metisfl_reader.options import PREFIX, column_key

type _AddNote = Callable[[Note, Path | None], None]


def with_date_parts(
    table: Mapping[str, Any], drafts: Mapping[Path, Draft], note: _AddNote, time_column: str | None = None
) -> tuple[dict[str, Any], dict[Path, dict[str, str]]]:
    """Return the table with the parts of each date, and the parameters that name the formats of each file.

    A date without useful parts is left out, unless it is `time_column`, which becomes `table.time`. `note` gets what
    the user should check, and the file that it is about. Raises click.ClickException.
    """
    taken_names = {comparable(column["name"]) for column in table["columns"]}
    parameters: dict[Path, dict[str, str]] = {file: {} for file in drafts}
    completed: dict[str, Any] = {**table, "columns": []}
    for column in table["columns"]:
        if column["type"] != "Date":
            completed["columns"].append(column)
            continue

        name = column["name"]
        dates = {
            file: drafted.dates[comparable(name)]
            for file, drafted in drafts.items()
            if comparable(name) in drafted.dates
        }
        is_time = comparable(name) == comparable(time_column or "")
        if not (read := _read_all(name, dates, note, is_time=is_time)):
            continue
        training_days = [each.days for each in read.values()]
        if is_time:
            time = choose_time(name, np.concatenate(training_days))
            completed["time"] = time.model_dump(by_alias=True, exclude_none=True)
            training_days = [days[sides_of(days, time)[0]] for days in training_days]

        useful = useful_parts(training_days, is_time=is_time)
        parts = [part.value for part in useful if comparable(part.name_in(name)) not in taken_names]
        if not parts and not is_time:
            reason = "is left out, because it has too few dates to learn from their parts, or other columns have these"
            note(Note(reason, name, "declare it with type Date to derive a column such as an age"), None)
            continue

        completed["columns"].append({**column, "parts": parts} if parts else column)
        _note_files_without_times(name, read, note)
        if not is_time:
            note(Note("is a date whose parts are inputs: remove it if it is not known when you predict", name), None)
        for file, (_, form) in read.items():
            if form:
                parameter = f"{PREFIX}dates.{column_key(name)}"
                parameters[file][parameter] = form
                note(Note(f"has dates in the format {form}", name, f"learners read them with {parameter}={form}"), file)
    return completed, parameters


def days_of_rows(column: DateColumn | None, numbers: NDArray[np.intp]) -> NDArray[np.float64]:
    """Return the dates of the rows with these numbers. All are missing if a file has no clear dates in the column."""
    days = np.full(len(numbers), np.nan)
    if column is None:
        return days
    # The order of the rows does not depend on the site's time zone, which the user may not have named.
    notation = replace(column.notation, timezone=column.notation.timezone or "UTC")
    with suppress(TableError):  # A note has said why the column is left out.
        found_format = replace(column, notation=notation).read().format
        notation = replace(notation, dates=notation.dates or found_format)
        _, wanted, found = np.intersect1d(numbers, column.rows, return_indices=True)
        days[wanted] = to_days(column.cells, notation, [DatePart.YEAR])[found]
    return days


def _read_all(name: str, dates: Mapping[Path, DateColumn], note: _AddNote, *, is_time: bool) -> dict[Path, ReadDates]:
    """Return the dates of one column in each file, or nothing if those of any file are not clear."""
    read = {}
    for file, column in dates.items():
        try:
            read[file] = column.read()
        except TableError as error:
            if is_time:
                raise click.ClickException(f"--time needs dates in column '{name}' of {file}: {error}") from None
            note(Note("is left out, because its dates are not clear", name, str(error)), file)
    return read if len(read) == len(dates) else {}


def choose_time(name: str, days: NDArray[np.float64]) -> TimeSpec:
    """Return the split that holds out the latest of these dates. Raises click.ClickException."""
    try:
        first_day = first_held_out_day(days)
    except TableError as error:
        raise click.ClickException(f"--time cannot divide the rows by column '{name}': {error}") from None
    return TimeSpec(column=name, held_out_from=first_day)


def _note_files_without_times(name: str, read: Mapping[Path, ReadDates], note: _AddNote) -> None:
    if any(has_times(each.days) for each in read.values()):
        for file, each in read.items():
            if len(each.days) and not has_times(each.days):
                advice = "export the times here too, as in the other files"
                note(Note("has no times of day, so the hour is not an input at any site", name, advice), file)
