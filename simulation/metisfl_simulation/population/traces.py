"""Traces: CSV files with one row for each client."""

import io
import math
import re
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.host.extras import TABLES, lacking
from metisfl.spec.problems import closest
from metisfl.text import listed
from metisfl_reader import summaries
from metisfl_simulation.errors import InputError

if TYPE_CHECKING:
    from metisfl_reader.cells import Sheet

MAX_BYTES = 1 << 30


class _Range(NamedTuple):
    low: float
    high: float
    words: str


_POSITIVE = _Range(math.ulp(0), 1e15, "a number above 0")
_COLUMNS = {
    "batchSeconds": _POSITIVE,
    "bytesPerSecond": _POSITIVE,
    "lostPercent": _Range(0, 100, "a number from 0 to 100"),
    "availablePercent": _Range(math.ulp(0), 100, "a number above 0 and at most 100"),
    "availableFromHour": _Range(0, 24, "a number from 0 to 24"),
    "examples": _Range(1, 1e9, "a number from 1 to 1000000000"),
}
_REQUIRED = ("batchSeconds", "bytesPerSecond")
_WITH_THOUSANDS = ("bytesPerSecond", "examples")
_THOUSANDS = re.compile(r"[1-9]\d{0,2}([.,])\d{3}")
_SUMMARY = "row {} seems to be a total or another summary, and not a client; remove it, and all other summaries"
_LABEL = re.compile(summaries.LABEL, re.IGNORECASE)
_IGNORED = ("client", "")
"""The columns of a trace that are not used: the clients' names, and the index that pandas writes."""


def read_trace(file: Path) -> dict[str, NDArray[np.float64]]:
    """Read a trace, and return its columns by name, each with shape (rows,). Raises InputError."""
    if problem := lacking("tables", *TABLES):
        raise InputError(f"{file}: reading a trace {problem}")
    from metisfl_reader.cells import ReaderArguments
    from metisfl_reader.delimited import read_delimited
    from metisfl_reader.options import PREFIX, FileOptions

    # Only the clients' names can have other characters than ASCII, so a note about the encoding is of no use.
    request = ReaderArguments(_REQUIRED, FileOptions(), _check_header, log=lambda _: None, warn=_refuse)
    try:
        if file.stat().st_size > MAX_BYTES:
            raise ValueError(f"the file is larger than {MAX_BYTES >> 30} GiB")
        return _columns_of(read_delimited(io.BytesIO(file.read_bytes()), request).without_empty_rows())
    except ValueError as error:
        remark = " (a trace has no such parameters, so correct the file)" if PREFIX in str(error) else ""
        raise InputError(f"{file}: {error}{remark}") from error
    except OSError as error:
        raise InputError(f"{file}: cannot be read: {error.strerror or error}") from error


def _refuse(reason: str, message: str, *, private: str = "") -> None:
    raise ValueError(f"{message} ({private})")


def _columns_of(sheet: Sheet) -> dict[str, NDArray[np.float64]]:
    """Return the values of each known column by its name.

    Raises ValueError if a value is malformed, or if a row is a summary such as a total, and not a client.
    """
    rows = sheet.rows.tolist()
    if not rows:
        raise ValueError("the file has no rows below its header")
    columns = list(zip(map(_column, sheet.headings), sheet.columns, strict=True))

    # The cells of the unused columns form a row's label, which may mark it as a summary.
    summary_labels: dict[int, str] = {}
    for index, texts in enumerate(
        zip(*(cells.all_texts() for name, cells in columns if name in _IGNORED), strict=True)
    ):
        label = " ".join(texts).strip()
        # Most names end with a digit, and the search is slow.
        is_numbered_name = label[-1:].isdigit() and " " not in label
        if not is_numbered_name and _LABEL.search(label):
            if summaries.is_plain_label(label):
                raise ValueError(_SUMMARY.format(rows[index]))
            summary_labels[index] = label

    by_name = {}
    for name, cells in columns:
        if name in _COLUMNS:
            numbered = zip(rows, cells.all_texts(), strict=True)
            by_name[name] = np.array([_parse_value(text, name, row, sheet.separator) for row, text in numbered])

    # Refuse a row whose values summarize the other rows.
    arrays = list(by_name.values())
    for summary in (summaries.labelled_summary(summary_labels, arrays), summaries.unlabelled_total(arrays)):
        if summary is not None:
            raise ValueError(_SUMMARY.format(rows[summary]))
    return by_name


def _column(written: str) -> str:
    """Return the column that a heading means. `batch_seconds` and `Batch Seconds` are accepted, too."""
    normalised = written.strip().lower().replace("_", "").replace(" ", "")
    return next((name for name in (*_COLUMNS, *_IGNORED) if name.lower() == normalised), written.strip())


def _check_header(written: Sequence[str]) -> None:
    """Raise ValueError if a required column is missing, or if a column is unknown or appears twice."""
    names = list(map(_column, written))
    missing = [name for name in _REQUIRED if name not in names]
    if missing:
        headings = listed(repr(name[:40]) for name in names) or "nothing"
        raise ValueError(f"column {' and '.join(missing)} is missing; the first line has {headings}")
    for name in names:
        if name not in _COLUMNS and name not in _IGNORED:
            suggestion = closest(name, _COLUMNS)
            hint = f"did you mean {suggestion}?" if suggestion else f"allowed: client, {', '.join(_COLUMNS)}"
            raise ValueError(f"column {name[:40]!r} is unknown; {hint}")
        if name in _COLUMNS and names.count(name) > 1:
            raise ValueError(f"there are two columns {name}")


def _parse_value(text: str, column: str, row: int, separator: str) -> float:
    """Parse a cell of this `column` as a number, with a decimal point or a decimal comma.

    Raises ValueError, which names the `row`, if the number is ambiguous or outside of the column's range.
    """
    allowed = _COLUMNS[column]

    # The mark in 1,000 or 1.000 could be a decimal point or separate thousands. Between commas, a point is decimal.
    ambiguous = _THOUSANDS.fullmatch(text.strip()) if column in _WITH_THOUSANDS else None
    if ambiguous and (ambiguous[1], separator) != (".", ","):
        raise ValueError(f"row {row}: {column} is {text!r}; write it without a separator for thousands")

    whole, comma, fraction = text.strip().partition(",")
    try:
        value = float(f"{whole}.{fraction}" if comma else whole)
    except ValueError:
        value = math.nan
    if not allowed.low <= value <= allowed.high:
        raise ValueError(f"row {row}: {column} is {text[:40]!r}; it must be {allowed.words}")
    return value
