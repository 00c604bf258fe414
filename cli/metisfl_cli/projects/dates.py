"""Completes the dates in a draft of `spec.table` with their parts, and finds the format in each site's file."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from metisfl.spec.table import comparable
from metisfl_learner.tables.date_drafts import DateColumn, has_times, useful_parts
from metisfl_learner.tables.draft import Draft, Note
from metisfl_learner.tables.errors import TableError
from metisfl_learner.tables.options import PREFIX, column_key


def with_date_parts(
    table: Mapping[str, Any], drafts: Mapping[Path, Draft], note: Callable[[Note, Path | None], None]
) -> tuple[dict[str, Any], dict[Path, dict[str, str]]]:
    """Return the table with the parts of each date, and the parameters that name the formats of each file.

    A date without useful parts is left out. `note` gets what the user should check, and the file that it is about.
    """
    taken_names = {comparable(column["name"]) for column in table["columns"]}
    parameters: dict[Path, dict[str, str]] = {file: {} for file in drafts}
    columns = []
    for column in table["columns"]:
        if column["type"] != "Date":
            columns.append(column)
            continue

        name = column["name"]
        dates = {
            file: drafted.dates[comparable(name)]
            for file, drafted in drafts.items()
            if comparable(name) in drafted.dates
        }
        parts, formats = _parts_and_formats(name, dates, taken_names, note)
        if parts:
            columns.append({**column, "parts": parts})
            note(Note("is a date whose parts are inputs: remove it if it is not known when you predict", name), None)
        for file, form in formats.items():
            parameter = f"{PREFIX}dates.{column_key(name)}"
            parameters[file][parameter] = form
            note(Note(f"has dates in the format {form}", name, f"learners read them with {parameter}={form}"), file)
    return {**table, "columns": columns}, parameters


def _parts_and_formats(
    name: str, dates: Mapping[Path, DateColumn], taken_names: set[str], note: Callable[[Note, Path | None], None]
) -> tuple[list[str], dict[Path, str]]:
    """Return the parts of one column, and its format in each file that needs one. Both are empty if it is left out."""
    read = {}
    for file, column in dates.items():
        try:
            read[file] = column.read()
        except TableError as error:
            note(Note("is left out, because its dates are not clear", name, str(error)), file)
    if len(read) < len(dates):
        return [], {}

    useful = useful_parts([each.days for each in read.values()])
    parts = [part.value for part in useful if comparable(part.name_in(name)) not in taken_names]
    if not parts:
        reason = "is left out, because it has too few dates to learn from their parts, or other columns have these"
        note(Note(reason, name, "declare it with type Date to derive a column such as an age"), None)
        return [], {}

    if any(has_times(each.days) for each in read.values()):
        for file, each in read.items():
            if len(each.days) and not has_times(each.days):
                advice = "export the times here too, as in the other files"
                note(Note("has no times of day, so the hour is not an input at any site", name, advice), file)
    return parts, {file: each.format for file, each in read.items() if each.format}
