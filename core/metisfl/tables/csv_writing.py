"""Writes CSV that a spreadsheet opens correctly, and in which it runs no formulas."""

import csv
import io
import json
import re
import string
import unicodedata
from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from numpy.typing import NDArray

BYTE_ORDER_MARK = "\ufeff"
"""Without it, Excel does not read UTF-8. Files that have only ASCII do not get it."""

_HARMLESS_STARTS = frozenset(string.ascii_letters + string.digits)
_NEGATIVE_NUMBER = re.compile(r"-[0-9]+(\.[0-9]+)?")


def csv_text(rows: Sequence[Mapping[str, Any]]) -> str:
    """Return the rows as CSV."""
    content = csv_lines([rows[0].keys(), *(row.values() for row in rows)])
    return content if content.isascii() else f"{BYTE_ORDER_MARK}{content}"


def csv_lines(rows: Iterable[Iterable[Any]]) -> str:
    """Return lines of CSV with these cells.

    Text is always quoted, so that a semicolon in it does not split the cell in spreadsheets that separate cells with
    semicolons.
    """
    text = io.StringIO()
    writer = csv.writer(text, quoting=csv.QUOTE_NONNUMERIC, lineterminator="\n")
    writer.writerows(map(_csv_value, row) for row in rows)
    return text.getvalue()


def csv_lines_of_columns(columns: Iterable[Sequence[str] | Sequence[int] | NDArray[Any]]) -> str:
    """Return the same as `csv_lines` for the rows of these columns, several times faster.

    A column has only texts or only numbers, and is not empty.
    """
    return "\n".join(map(",".join, zip(*map(_cells, columns), strict=True))) + "\n"


def _cells(column: Any) -> Iterable[str]:
    """Return the cells of a column as they stand in the file."""
    if not isinstance(column[0], str):
        return map(str, column)
    if "".join(column).encode(errors="replace").isalnum():  # Most identifiers need no further look.
        return [f'"{text}"' for text in column]
    quoted = {text: '"' + _csv_value(text).replace('"', '""') + '"' for text in set(column)}
    return map(quoted.__getitem__, column)


def _csv_value(value: Any) -> Any:
    """Return a value for a CSV file. Text that a spreadsheet would run as a formula gets an apostrophe."""
    if isinstance(value, list | dict):
        value = json.dumps(value, ensure_ascii=False)
    if not isinstance(value, str) or value[:1] in _HARMLESS_STARTS or _NEGATIVE_NUMBER.fullmatch(value):
        return value
    visible = "".join(char for char in unicodedata.normalize("NFKC", value) if char.isprintable()).lstrip()
    is_formula = visible.startswith(("=", "+", "-", "@")) or value.startswith(("\t", "\r", "\n"))
    return f"'{value}" if is_formula else value
