"""Opens a table in any supported format. The format is recognised by the content, not by the name."""

from __future__ import annotations

import gzip
import io
import warnings
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pyarrow as pa

from metisfl_learner.tables.cells import HEAD_ROWS, Cells, Sheet, find_headings
from metisfl_learner.tables.delimited import read_delimited
from metisfl_learner.tables.errors import TableError, shown
from metisfl_learner.tables.options import PREFIX, FileOptions

_GZIP, _PARQUET, _ZIP, _OLD_EXCEL = b"\x1f\x8b", b"PAR1", b"PK\x03\x04", b"\xd0\xcf\x11\xe0"


def open_sheet(source: Any, names: Sequence[str], options: FileOptions, note: Callable[[str], None]) -> Sheet:
    """`source`: a path or a pandas DataFrame. `names`: the expected headings, if any. Raises TableError."""
    if isinstance(source, pd.DataFrame):
        return _of_frame(source).without_empty_rows()
    try:
        content = Path(source).read_bytes()
    except OSError as error:
        raise TableError(f"it cannot be opened: {error.strerror}") from None
    if content.startswith(_OLD_EXCEL):
        raise TableError("it is a workbook with a password or in the old format .xls; save it as .xlsx or CSV")
    if content.startswith(_GZIP):
        content = _decoded("a gzip file", lambda: gzip.decompress(content))
    if content.startswith(_PARQUET) and content.endswith(_PARQUET):
        sheet = _of_frame(_decoded("a Parquet file", lambda: pd.read_parquet(io.BytesIO(content))))
    elif content.startswith(_ZIP):
        sheet = _of_workbook(_decoded("an Excel workbook (.xlsx)", lambda: _worksheets(content)), names, options.sheet)
    else:
        sheet = read_delimited(content, names, options, note)
    return sheet.without_empty_rows()


def _decoded(what: str, decode: Callable[[], Any]) -> Any:
    try:
        return decode()
    except Exception as error:  # noqa: BLE001 - the libraries raise many types for damaged files
        raise TableError(f"it cannot be read as {what}: {type(error).__name__}: {error}") from None


def _of_frame(frame: Any) -> Sheet:
    if any(name is not None and name not in frame.columns for name in frame.index.names):
        frame = frame.reset_index()
    columns = [_of_series(frame.iloc[:, index]) for index in range(frame.shape[1])]
    return Sheet(list(map(str, frame.columns)), columns, np.arange(len(frame)) + 1)


def _of_series(series: Any) -> Cells:
    if pd.api.types.is_any_real_numeric_dtype(series):
        return Cells(pa.repeat("", len(series)), series.to_numpy(np.float64, na_value=np.nan, copy=True))
    return Cells.of(series.astype(object).where(series.notna(), None).tolist())


def _worksheets(content: bytes) -> dict[str, list[Sequence[object]]]:
    """Not with pandas, which takes errors such as #DIV/0! for missing values."""
    import openpyxl

    with warnings.catch_warnings():
        warnings.simplefilter("ignore")  # They are about styles and other parts that are not read.
        workbook = openpyxl.load_workbook(io.BytesIO(content), read_only=True, data_only=True)
        for worksheet in workbook.worksheets:
            worksheet.reset_dimensions()  # Some programs store wrong ones, which would hide rows.
        return {each.title: list(each.iter_rows(values_only=True)) for each in workbook.worksheets}


def _of_workbook(worksheets: dict[str, list[Sequence[object]]], names: Sequence[str], chosen: str | None) -> Sheet:
    if chosen is not None and chosen not in worksheets:
        raise TableError(f"it has no sheet '{chosen}'; its sheets are {', '.join(map(shown, worksheets))}")
    found = {
        title: find_headings(list(map(_as_text, rows[:HEAD_ROWS])), names)
        for title, rows in worksheets.items()
        if chosen in (None, title)
    }
    best = max((score for _, score in found.values()), default=0)
    if not best:
        raise TableError("it is empty")
    title, *others = [title for title, (_, score) in found.items() if score == best]
    if others:
        raise TableError(f"sheets {shown(title)} and {shown(others[0])} fit equally; set parameter {PREFIX}sheet")
    at = found[title][0]
    headings, rows = _as_text(worksheets[title][at]), worksheets[title][at + 1 :]
    columns = [Cells.of([row[index] if index < len(row) else None for row in rows]) for index in range(len(headings))]
    return Sheet(headings, columns, np.arange(len(rows)) + at + 2)


def _as_text(row: Sequence[object]) -> list[str]:
    return ["" if value is None else str(value) for value in row]
