"""Checks how the files of a new project write missing values and classes. All functions raise click.ClickException."""

from collections.abc import Collection, Mapping
from pathlib import Path
from typing import Any

import click
import numpy as np
from numpy.typing import NDArray

from metisfl.faults import Fault
from metisfl.text import listed
from metisfl_cli.projects.codings import MissingCodes, missing_codes, two_codings
from metisfl_cli.projects.file_parameters import prefix_of
from metisfl_cli.projects.notes import Notes
from metisfl_cli.projects.target_checks import column_option, stop_for
from metisfl_reader.cells import as_text
from metisfl_reader.draft import RARE, Note
from metisfl_reader.options import PREFIX, FileOptions, column_key, respelling
from metisfl_reader.reading import TableRows

type Json = dict[str, Any]
type Numbers = Mapping[Path, NDArray[np.float64]]

_MOST_ROWS = 20_000
"""So many rows of an input show how it is coded."""


def check_codings(
    table: Json,
    files: Mapping[Path, TableRows],
    parameters: Mapping[Path, Mapping[str, str]],
    accept: Collection[str],
    notes: Notes,
) -> None:
    """Stop if the target has a code for missing values, or two codings of its classes. An input gets a note.

    `parameters` are those that the user has given for each file. An empty list of markers says that there is no code.
    """
    options = {file: FileOptions().overridden_by(own) for file, own in parameters.items()}
    for column in table["columns"]:
        name = column["name"]
        if name == table["target"]:
            if numbers := _numbers_of(column, files):
                if Fault.TARGET_VALUES_DIFFER not in accept:
                    _refuse_other_coding(name, numbers)
                if all(own.get(f"{PREFIX}missing.{column_key(name)}") != "" for own in parameters.values()):
                    _refuse_codes(name, numbers, options)
        elif column["type"] == "Number":
            steps = {file: 1 + len(rows.numbers) * len(files) // _MOST_ROWS for file, rows in files.items()}
            _note_input(name, {file: files[file].columns[name][:: steps[file]] for file in files}, options, notes)


def _refuse_other_coding(name: str, numbers: Numbers) -> None:
    if found := _other_coding(name, numbers):
        observation, mappings = found
        problem = (
            f"the target '{name}' {observation}, so the model would learn more than two classes. Check which numbers "
            f"mean the same, and map them, as in {mappings}"
        )
        raise stop_for(Fault.TARGET_VALUES_DIFFER, problem)


def _refuse_codes(name: str, numbers: Numbers, options: Mapping[Path, FileOptions]) -> None:
    if codes := _codes_as_written(name, numbers, options):
        raise click.ClickException(
            f"in the target '{name}', {_describe(codes)}. A model would learn a code for missing values as a real "
            "value. Run the command again with one of these:\n"
            f"  {_missing_option(name, codes, options)}, if it means a missing value\n"
            f"  {column_option('missing', name, '')}, if all numbers are real"
        )


def _note_input(name: str, numbers: Numbers, options: Mapping[Path, FileOptions], notes: Notes) -> None:
    if codes := _codes_as_written(name, numbers, options):
        detail = f"{_describe(codes)}. If so, add {_missing_option(name, codes, options)}"
        notes.add(Note("may have a code for missing values", name, detail))
    elif all(len(values) >= RARE for values in numbers.values()) and (found := _other_coding(name, numbers)):
        observation, mappings = found
        notes.add(Note("may have two codings of the same values", name, f"it {observation}. If so, add {mappings}"))


def _numbers_of(column: Json, files: Mapping[Path, TableRows]) -> Numbers | None:
    """Return each file's numbers in a column, also if they are a category; None if it has words."""
    values = {file: rows.columns[column["name"]] for file, rows in files.items()}
    if "values" not in column:
        return values
    try:
        declared = np.array([*map(float, column["values"]), np.nan])  # A missing value has the index -1.
    except ValueError:
        return None
    return {file: declared[codes] for file, codes in values.items()}


def _codes_as_written(name: str, numbers: Numbers, options: Mapping[Path, FileOptions]) -> MissingCodes | None:
    """Look for codes among the numbers before any conversion of their unit, because markers apply to those."""
    key = column_key(name)
    written = []
    for file, values in numbers.items():
        own = options[file].columns.get(key)
        written.append(((values - own.offset) / own.factor).round(9) if own and own.converts else values)
    return missing_codes(np.concatenate(written))


def _describe(found: MissingCodes) -> str:
    codes = " or ".join(map(as_text, found.codes))
    return f"{found.rows:,} rows have {codes}, and all others lie between {found.lowest:g} and {found.highest:g}"


def _missing_option(name: str, found: MissingCodes, options: Mapping[Path, FileOptions]) -> str:
    given = [marker for own in options.values() for marker in own.of(name).missing]
    return column_option("missing", name, "|".join(dict.fromkeys([*given, *map(as_text, found.codes)])))


def _other_coding(name: str, numbers: Numbers) -> tuple[str, str] | None:
    """If some files write two values with other numbers, return words on that, and the options that map them."""
    if len(numbers) < 2:
        return None
    distinct = {}
    for file, values in numbers.items():
        distinct[file] = set(np.unique(values[~np.isnan(values)])[:3].tolist())
        if len(distinct[file]) > 2:
            return None
    if (pairs := two_codings(distinct)) is None:
        return None
    usual, other = ([as_text(number) for number in pair] for pair in pairs)
    odd_files = [file for file, own in distinct.items() if not own <= set(pairs[0])]
    observation = f"has {' and '.join(other)} in {listed(map(str, odd_files))}, and {' and '.join(usual)} elsewhere"
    mapping = respelling(other, usual)
    return observation, " ".join(column_option("values", name, mapping, prefix_of(file, numbers)) for file in odd_files)
