"""Traces: CSV files with one row for each client."""

from __future__ import annotations

import csv
import io
import math
import re
from array import array
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.host.files import TextError, decoded
from metisfl.spec.problems import closest
from metisfl.text import listed
from metisfl_learner.tables import summaries
from metisfl_simulation.errors import InputError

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
_SUMMARY = "line {} seems to be a total or another summary, and not a client; remove it, and all other summaries"
_LABEL = re.compile(summaries.LABEL, re.IGNORECASE)
_IGNORED = ("client", "")
"""The columns of a trace that are not used: the clients' names, and the index that pandas writes."""


def read_trace(file: Path) -> dict[str, NDArray[np.float64]]:
    """Read a trace, and return its columns by name, each with shape (rows,). Raises InputError."""
    try:
        return _parse_trace(_read_text(file))
    except (ValueError, csv.Error) as error:
        raise InputError(f"{file}: {error}") from error
    except OSError as error:
        raise InputError(f"{file}: cannot be read: {error.strerror or error}") from error


def _read_text(file: Path) -> str:
    if file.stat().st_size > MAX_BYTES:
        raise ValueError(f"the file is larger than {MAX_BYTES >> 30} GiB")
    content = file.read_bytes()
    try:
        return decoded(content)
    except TextError:
        # Only the clients' names can have other characters than ASCII, and they are not used.
        return decoded(content.decode("latin-1").encode())


def _read_header_line(lines: Iterable[str]) -> tuple[int, str]:
    """Read up to the header, past empty lines and Excel's `sep=`. Returns its number and its text."""
    for number, line in enumerate(lines, 1):
        if line.strip() and not line.startswith("sep="):
            return number, line
    return 0, ""


def _parse_trace(text: str) -> dict[str, NDArray[np.float64]]:
    """Parse the text of a trace file, and return the values of each known column by its name.

    Raises ValueError if the file is malformed, or if a row is a summary such as a total, and not a client.
    """
    lines = io.StringIO(text)
    header_number, header = _read_header_line(lines)
    separator = max(",;\t|", key=header.count)
    headings = next(csv.reader([header], delimiter=separator, skipinitialspace=True), [])
    names = [_column(heading.strip()) for heading in headings]
    _check_header(names)

    columns = {position: array("d") for position, name in enumerate(names) if name in _COLUMNS}
    rows = csv.reader(lines, delimiter=separator, skipinitialspace=True)
    summary_labels: dict[int, str] = {}
    line_numbers = array("q")
    label_positions = [position for position in range(len(names)) if position not in columns]
    for row in rows:
        if not any(map(str.strip, row)):
            continue
        line = header_number + rows.line_num
        if len(row) != len(names):
            raise ValueError(f"line {line} has {len(row)} values, but there are {len(names)} columns")

        # The cells of the other columns form the row's label, which may mark it as a summary.
        label = " ".join(row[position].strip() for position in label_positions).strip()
        # Most names end with a digit, and the search is slow.
        is_numbered_name = label[-1:].isdigit() and " " not in label
        if not is_numbered_name and _LABEL.search(label):
            if summaries.is_plain_label(label):
                raise ValueError(_SUMMARY.format(line))
            summary_labels[len(line_numbers)] = label

        line_numbers.append(line)
        for position, values in columns.items():
            values.append(_parse_value(row[position], names[position], line, separator))
    if not any(columns.values()):
        raise ValueError("the file has no rows below its header")

    # Refuse a row whose values summarize the other rows.
    by_name = {names[position]: np.array(values) for position, values in columns.items()}
    arrays = list(by_name.values())
    for summary in (summaries.labelled_summary(summary_labels, arrays), summaries.unlabelled_total(arrays)):
        if summary is not None:
            raise ValueError(_SUMMARY.format(line_numbers[summary]))
    return by_name


def _column(written: str) -> str:
    """Return the column that a heading means. `batch_seconds` and `Batch Seconds` are accepted, too."""
    normalised = written.lower().replace("_", "").replace(" ", "")
    return next((name for name in (*_COLUMNS, *_IGNORED) if name.lower() == normalised), written)


def _check_header(names: list[str]) -> None:
    """Raise ValueError if a required column is missing, or if a column is unknown or appears twice."""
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


def _parse_value(text: str, column: str, line: int, separator: str) -> float:
    """Parse a cell of this `column` as a number, with a decimal point or a decimal comma.

    Raises ValueError, which names the `line`, if the number is ambiguous or outside of the column's range.
    """
    allowed = _COLUMNS[column]

    # The mark in 1,000 or 1.000 could be a decimal point or separate thousands. Between commas, a point is decimal.
    ambiguous = _THOUSANDS.fullmatch(text.strip()) if column in _WITH_THOUSANDS else None
    if ambiguous and (ambiguous[1], separator) != (".", ","):
        raise ValueError(f"line {line}: {column} is {text!r}; write it without a separator for thousands")

    whole, comma, fraction = text.strip().partition(",")
    try:
        value = float(f"{whole}.{fraction}" if comma else whole)
    except ValueError:
        value = math.nan
    if not allowed.low <= value <= allowed.high:
        raise ValueError(f"line {line}: {column} is {text[:40]!r}; it must be {allowed.words}")
    return value
