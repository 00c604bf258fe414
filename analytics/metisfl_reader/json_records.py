"""Reads JSON Lines, and JSON arrays of records. A record's keys are the headings, and its number is its row."""

import io
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from typing import Any

import numpy as np
import pyarrow.compute as pc

from metisfl.spec.table import comparable
from metisfl_reader.cells import Cells, ReaderArguments, Sheet
from metisfl_reader.errors import TableError, shown
from metisfl_reader.text_files import MAX_CHARACTERS, encoding_of, long_line, open_text

# This allows for a byte order mark, and for UTF-16 without its zero bytes. A CSV file may begin with {x}.
# JSON below a comment or a Markdown fence is recognised too, so that its error names that line.
_BEGINNING = re.compile(rb'[\xef\xbb\xbf\xfe\xff]*\s*((```|//|#).*\n\s*)*(\[\s*)?\{\s*(\}|"(?:[^"\\]|\\.)*"\s*:)')
_SPACE = re.compile(r"\s*")
_HEAD_BYTES = 4096
_LARGEST_EXACT = 2**53


def is_json(content: bytes) -> bool:
    return _BEGINNING.match(content[:_HEAD_BYTES].replace(b"\0", b"")) is not None


def read_json(content: bytes, request: ReaderArguments) -> Sheet:
    """Read the content of a JSON file. A key that a record lacks is a missing value. Raises TableError."""
    encoding = encoding_of(io.BytesIO(content), request)
    records = list(records_of(json_text(content, encoding)))
    headings = list(dict.fromkeys(key for record in records for key in record))
    if len(records) == 1 and _wraps_table(records[0], request.headings):
        raise TableError(
            "it is one JSON object with nested values; save it as JSON Lines, with one record in each line"
        )
    request.check(headings)

    columns = []
    unreadable = {}
    for heading in headings:
        values = [record.get(heading) for record in records]
        if any(isinstance(value, list | dict) for value in values):
            unreadable[heading] = "has lists or objects; give each of their values its own key"
        cells = Cells.of(list(map(_as_cell, values)))
        if (index := pc.index(pc.greater(pc.utf8_length(cells.texts), MAX_CHARACTERS), True).as_py()) >= 0:
            raise TableError(
                f"row {index + 1} has more than {MAX_CHARACTERS:,} characters in {shown(heading)}; shorten it"
            )
        has_numbers = cells.numbers is not None and not np.isnan(cells.numbers).all()
        columns.append(cells if has_numbers else replace(cells, numbers=None))
    return Sheet(headings, columns, np.arange(len(records)) + 1, unreadable=unreadable, encoding=encoding)


def _wraps_table(record: Mapping[str, Any], expected: Iterable[str]) -> bool:
    """Return whether a file's only object holds the table in its nested values, instead of being a row."""
    plain_keys = [key for key, value in record.items() if not isinstance(value, list | dict)]
    return len(plain_keys) < len(record) and set(map(comparable, plain_keys)).isdisjoint(map(comparable, expected))


def json_text(content: bytes, encoding: str) -> str:
    with open_text(io.BytesIO(content), encoding) as text:
        return text.read().removeprefix("\ufeff")


def records_of(text: str) -> Iterator[dict[str, Any]]:
    """Yield the records of all values that follow each other in the text. Raises TableError."""
    # Like a text, a large integer keeps all of its digits. It is often an identifier.
    decoder = json.JSONDecoder(parse_int=lambda digits: int(digits) if abs(float(digits)) < _LARGEST_EXACT else digits)
    position = 0
    while (position := _SPACE.match(text, position).end()) < len(text):  # type: ignore[union-attr]  # it always matches
        # Only an array of records may fill a longer line.
        limit = position + MAX_CHARACTERS
        if text[position] != "[" and limit < len(text) and text.find("\n", position, limit + 2) < 0:
            raise long_line(text.count("\n", 0, position) + 1)
        try:
            value, position = decoder.raw_decode(text, position)
        except json.JSONDecodeError as error:
            raise TableError(
                f"it is not valid JSON in line {error.lineno}, column {error.colno}: {error.msg}"
            ) from None
        except RecursionError:
            raise TableError("its JSON values are nested too deeply") from None
        for record in value if isinstance(value, list) else [value]:
            if not isinstance(record, dict):
                raise TableError(f"it has the JSON value {shown(record)} where a record with keys is expected")
            yield record


def _as_cell(value: Any) -> Any:
    if isinstance(value, list | dict):
        return json.dumps(value)
    # JSON can hold half of a surrogate pair, as when a program has cut a text within an emoji.
    return value.encode(errors="replace").decode() if isinstance(value, str) and not value.isascii() else value
