"""Reads the sheet of an Excel workbook that has the table. Not with pandas, which takes #DIV/0! for a missing value.

The table is on the sheet with the most declared headings. Two sheets that fit equally are refused. A second sheet with
at least three quarters as many is the fault `RowsLost`.
"""

import io
import warnings
from collections.abc import Mapping, Sequence
from itertools import islice
from typing import Any

import numpy as np

from metisfl.faults import Fault
from metisfl_reader.cells import Cells, ReaderArguments, Sheet
from metisfl_reader.errors import TableError, decoding, shown
from metisfl_reader.headings import HEAD_ROWS, Head, best_match, find_headings, width
from metisfl_reader.options import PREFIX

_MAX_ROWS = 1 << 20
"""The largest number of rows that Excel allows in a sheet."""

_NEARLY_FITTING = 0.75
"""The share of the table's columns from which another sheet seems to hold more of its rows."""


def read_workbook(content: bytes, request: ReaderArguments) -> Sheet:
    """Read the table in the content of an .xlsx file. Raises TableError."""
    import openpyxl

    with decoding("an Excel workbook (.xlsx)"), warnings.catch_warnings():
        warnings.simplefilter("ignore")  # openpyxl warns about styles and other parts that are not read.
        workbook = openpyxl.load_workbook(io.BytesIO(content), read_only=True, data_only=True)
        worksheets = {worksheet.title: worksheet for worksheet in workbook.worksheets}
        requested_title = request.options.sheet
        if requested_title is not None and requested_title not in worksheets:
            raise TableError(f"it has no sheet '{requested_title}'; its sheets are {', '.join(map(shown, worksheets))}")
        heads = {title: _head(worksheet) for title, worksheet in worksheets.items() if requested_title in (None, title)}
        title = _choose_sheet(heads, request)
        skipped, headings = find_headings(heads[title], request.headings, request.options.names)
        request.check(headings)
        return _body(worksheets[title], skipped, list(headings))


def _head(worksheet: Any) -> Head:
    """Return the first rows as text, up to the last column that has a value. Formatted empty cells can reach much
    further."""
    worksheet.reset_dimensions()  # Some programs store wrong dimensions, which would hide rows.
    rows = list(islice(worksheet.iter_rows(values_only=True), HEAD_ROWS))
    used_width = max((index + 1 for row in rows for index, value in enumerate(row) if value is not None), default=0)
    return [_as_texts(row, used_width) for row in rows]


def _as_texts(row: Sequence[Any], length: int) -> list[str]:
    """Return the first `length` cells of a row as text, with empty cells added to a shorter row."""
    texts = ["" if value is None else str(value) for value in row[:length]]
    return texts + [""] * (length - len(texts))


def _choose_sheet(heads: Mapping[str, Head], request: ReaderArguments) -> str:
    """Return the title of the sheet with the most expected headings, or of the widest sheet if none has any."""
    scores = {title: best_match(head, request.headings)[1] for title, head in heads.items()}
    if not any(scores.values()):
        scores = {title: max(map(width, head), default=0) for title, head in heads.items()}
    best_score = max(scores.values(), default=0)
    if not best_score:
        raise TableError("it is empty")

    title, *others = sorted(scores, key=lambda name: -scores[name])
    advice = f"If both have rows of the table, put them in one sheet. Otherwise, name the right one in {PREFIX}sheet"
    if others and scores[others[0]] == best_score:
        raise TableError(f"sheets {shown(title)} and {shown(others[0])} fit equally. {advice}")

    nearly_fitting = [other for other in others if scores[other] >= _NEARLY_FITTING * best_score]
    if nearly_fitting:
        private = f"sheet {shown(title)} is read, and {', '.join(map(shown, nearly_fitting))} is not"
        request.warn(
            Fault.ROWS_LOST, f"another sheet nearly fits the table, and is not read. {advice}", private=private
        )
    elif others and scores[others[0]]:
        request.log(f"sheet {shown(title)} is read, and the other sheets are not")
    return title


def _body(worksheet: Any, skipped: int, headings: list[str]) -> Sheet:
    """Read the rows below the first `skipped` ones, without those that are empty."""
    rows = []
    row_numbers = []
    cells = worksheet.iter_rows(min_row=skipped + 1, max_col=len(headings), values_only=True)
    for number, row in enumerate(cells, skipped + 1):
        if number > _MAX_ROWS:
            raise TableError(f"it has more than the {_MAX_ROWS} rows that a sheet can have; save it as CSV")
        if row.count(None) < len(row):
            rows.append(row)
            row_numbers.append(number)
    columns = []
    for index in range(len(headings)):
        columns.append(Cells.of([row[index] for row in rows]))
    return Sheet(headings, columns, np.array(row_numbers, np.intp), title=worksheet.title)
