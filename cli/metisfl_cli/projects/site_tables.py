"""Drafts one `spec.table` for the files of all sites of a new project. All functions raise click.ClickException."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, TypeAlias

import click

from metisfl.spec.table import ColumnType, TableSpec, comparable
from metisfl.text import listed
from metisfl_cli.projects.tables import check_draft, show_note, unchecked_draft

Json: TypeAlias = dict[str, Any]

_WHOLE_NUMBER = re.compile(r"-?[0-9]+")


def draft_for_sites(
    files: Sequence[Path], target: str | None, target_type: ColumnType | None, parameters: Mapping[str, str]
) -> Json:
    """Return a declaration with the columns that all files have, and the categories that any file has.

    This prints notes on what the user should check. `target_type` is None if the target's values decide it.
    """
    types = {comparable(target): target_type} if target and target_type else {}
    drafts, notes = _draft_each_file(files, target, types, parameters)
    if disputed := _disputed_types(list(drafts.values())):
        drafts, notes = _draft_each_file(files, target, types | disputed, parameters)

    for note, noted_files in notes.items():
        show_note(note if len(noted_files) == len(files) else f"{listed(map(str, noted_files))}: {note}")

    merged = _merge_drafts(drafts)
    check_draft(merged, listed(map(str, files)))
    return merged


def check_rows(files: Sequence[Path], drafted: Json, parameters: Mapping[str, str]) -> Json:
    """Read the files as the learners will, and return the declaration that they accept.

    This keeps `metisfl new` from writing a project whose table the learners refuse. If a file cannot provide the column
    `person`, the declaration is returned without that field.
    """
    from metisfl_learner.tables.digests import row_digests
    from metisfl_learner.tables.errors import TableError
    from metisfl_learner.tables.options import FileOptions
    from metisfl_learner.tables.reading import read_rows

    table = TableSpec.model_validate(drafted)
    options = FileOptions().overridden_by(parameters)
    identify = partial(row_digests, person=table.person) if table.person else None
    try:
        for file in files:
            read_rows(file, table.columns, options, lambda note: None, identify=identify)
    except TableError as error:
        if table.person is None or error.column != table.person:
            raise click.ClickException(str(error)) from error
        show_note(f"table.person is not set after all, so the metrics may be too good for new persons: {error}")
        without_person = {key: value for key, value in drafted.items() if key != "person"}
        return check_rows(files, without_person, parameters)
    return drafted


def _draft_each_file(
    files: Sequence[Path], target: str | None, types: Mapping[str, ColumnType], parameters: Mapping[str, str]
) -> tuple[dict[Path, Json], dict[str, list[Path]]]:
    """Draft a declaration for each file. Returns the drafts by file, and for each note the files that caused it."""
    drafts = {}
    notes: dict[str, list[Path]] = {}
    for file in files:
        own_notes: list[str] = []
        drafts[file] = unchecked_draft(file, target, parameters, own_notes.append, with_person=True, types=types)
        for note in dict.fromkeys(own_notes):
            notes.setdefault(note, []).append(file)
    return drafts, notes


def _disputed_types(drafts: Sequence[Json]) -> dict[str, ColumnType]:
    """Choose one type for each column that is a number in some files and a category in others.

    A count can be 0 or 1 at one site, and a stage can be a number at all sites but the one that has 3a.
    """
    types = {}
    for name, columns in _columns_by_name(drafts).items():
        if len({column["type"] for column in columns}) > 1:
            are_numbers = all(map(_WHOLE_NUMBER.fullmatch, _all_values(columns)))
            types[name] = ColumnType.NUMBER if are_numbers else ColumnType.CATEGORY
    return types


def _merge_drafts(drafts: Mapping[Path, Json]) -> Json:
    """Return one declaration with the columns that all drafts have. Prints a note for each other column."""
    columns = []
    for site_columns in _columns_by_name(list(drafts.values())).values():
        if len(site_columns) == len(drafts):
            columns.append(_merged_column(site_columns))
        else:
            show_note(f"column '{site_columns[0]['name']}' is left out, because not all files have it in a usable form")

    merged: Json = {"columns": columns}
    for drafted in drafts.values():
        for role in ("target", "person"):
            if role in drafted:
                merged.setdefault(role, drafted[role])
    return merged


def _merged_column(of_sites: Sequence[Json]) -> Json:
    """Return the first site's column with the values of all sites. Prints a note if sites have no value in common."""
    from metisfl_learner.tables.categories import finder

    first, *others = of_sites
    if "values" not in first or not others:
        return first

    values = list(first["values"])
    for column in others:
        find_known = finder(values)
        new_values = [value for value in column["values"] if find_known(value) is None]
        has_only_new_values = new_values == column["values"]
        if values and new_values and has_only_new_values:
            show_note(
                f"column '{first['name']}' has {listed(values)} in one file, and {listed(new_values)} in another. "
                "If they mean the same, declare one spelling, and map the others with the site's parameter table.values"
            )
        values += new_values

    are_numbers = all(map(_WHOLE_NUMBER.fullmatch, values))
    return {**first, "values": sorted(values, key=int) if are_numbers else sorted(values)}


def _columns_by_name(drafts: Sequence[Json]) -> dict[str, list[Json]]:
    """Group the columns of all drafts by their normalised names."""
    by_name: dict[str, list[Json]] = {}
    for drafted in drafts:
        for column in drafted["columns"]:
            by_name.setdefault(comparable(column["name"]), []).append(column)
    return by_name


def _all_values(columns: Sequence[Json]) -> list[str]:
    return [value for column in columns for value in column.get("values", ())]
