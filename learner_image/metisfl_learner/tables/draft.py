"""Drafts `spec.table` from one site's file."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow.compute as pc

from metisfl.spec.table import MAX_TEXT, MAX_VALUES, ColumnSpec, comparable
from metisfl_learner.tables.categories import as_text
from metisfl_learner.tables.cells import Cells
from metisfl_learner.tables.errors import CellError, TableError
from metisfl_learner.tables.files import open_sheet
from metisfl_learner.tables.numbers import MISSING, Notation, to_numbers
from metisfl_learner.tables.options import FileOptions
from metisfl_learner.tables.reading import naming, notation_of

_MAX_CLASSES = 20
"""A target with at most this number of different whole numbers is drafted as a category."""

_RARE = 11
"""Values in fewer rows could identify somebody."""


def draft(file: Path, target: str | None, options: FileOptions, note: Callable[[str], None]) -> dict[str, Any]:
    """The declaration as JSON. It has no bounds, because each would be one person's value. `note` receives what to
    check. Raises TableError."""
    with naming(str(file)):
        sheet = open_sheet(file, [], options, note)
        if not len(sheet.rows):
            raise TableError("there are no rows below its headings")
        notation = notation_of(sheet, sheet.columns, options)
        names = [" ".join(heading.split()) for heading in sheet.headings]
        target = None if target is None else names[sheet.position(target)]
        columns = []
        for name in filter(None, names):
            cells = sheet.columns[sheet.position(name)]
            try:
                columns.append(_column(name, cells, notation, is_target=name == target, note=note))
            except CellError as error:
                note(f"column '{name}' is left out. It is no category, and in row {sheet.rows[error.index]}, {error}")
    return {"columns": columns} | ({} if target is None else {"target": target})


def _column(
    name: str, cells: Cells, notation: Notation, *, is_target: bool, note: Callable[[str], None]
) -> dict[str, Any]:
    counts = _counts(cells, notation)
    try:
        numbers = to_numbers(cells, ColumnSpec(name="any"), notation)
    except CellError:
        if len(counts) > min(MAX_VALUES, max(2, len(cells.texts) // 2)) or max(map(len, counts)) > MAX_TEXT:
            raise
        values = sorted(counts)
    else:
        distinct = np.unique(numbers[~np.isnan(numbers)])
        are_whole = bool((distinct % 1 == 0).all())
        if are_whole and len(distinct) == len(numbers) > _MAX_CLASSES:
            note(f"column '{name}' has another whole number in each row: remove it if it is an identifier")
        if not (is_target and are_whole and 0 < len(distinct) <= _MAX_CLASSES):
            return {"name": name, "type": "Number"}
        values = list(map(as_text, distinct))
    if min(counts.values()) < _RARE:
        note(f"column '{name}' has values in fewer than {_RARE} rows: check them before you share the declaration")
    return {"name": name, "type": "Category", "values": values}


def _counts(cells: Cells, notation: Notation) -> dict[str, int]:
    """The number of rows with each value, under its first spelling."""
    found = [(each["values"].strip(), each["counts"]) for each in pc.value_counts(cells.texts).to_pylist()]
    if cells.numbers is not None:
        numbers, repeats = np.unique(cells.numbers[~np.isnan(cells.numbers)], return_counts=True)
        found += zip(map(as_text, numbers), repeats.tolist(), strict=True)
    markers = {*MISSING, *map(comparable, notation.missing)}
    spellings: dict[str, str] = {}
    counts: dict[str, int] = {}
    for text, count in found:
        if (key := comparable(text)) not in markers:
            spelling = spellings.setdefault(key, text)
            counts[spelling] = counts.get(spelling, 0) + count
    return counts
