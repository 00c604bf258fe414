"""Checks the structure of a SAS transport file (SAS technical note TS-140), which pyreadstat does not.

The file consists of records of 80 bytes. Each data set has header records and then its rows, without a count or an end
mark in version 5. Blanks fill the last record.

A file must have one data set. Version 5 does not show a cut between two rows at a multiple of 80 bytes.
"""

import re

from metisfl.text import listed
from metisfl_reader.errors import TableError, shown

_RECORD = 80
_NAME = 2 * _RECORD + 8
"""Where the name of a data set is, from the start of its first header."""

_ROW_COUNT = slice(48, 63)
"""Where version 8 has the number of rows, in the header before them."""

_SHOWN_NAMES = 5


def check_members(content: bytes) -> None:
    """Check that the file has only one data set, and raise TableError otherwise. pyreadstat would read the others as
    rows of the first.
    """
    starts = _headers(content, b"MEMBER  |MEMBV8  ")
    if len(starts) > 1:
        name_length = 32 if content.startswith(b"HEADER RECORD*******LIBV8") else 8
        names = (content[start + _NAME : start + _NAME + name_length].decode("latin-1").strip() for start in starts)
        raise TableError(
            f"it is a SAS transport file with {len(starts)} data sets ({listed(map(shown, names), _SHOWN_NAMES)}); "
            "export the one with the table to a file of its own"
        )


def check_end(content: bytes, row_bytes: int) -> None:
    """Raise TableError if a SAS transport file is cut off.

    In version 5 of the format, a cut at the end of both a row and a record cannot be detected.
    """
    starts = _headers(content, b"OBS     |OBSV8   ")
    if starts and row_bytes and not len(content) % _RECORD:
        header = content[starts[0] : starts[0] + _RECORD]
        rows, rest_bytes = divmod(len(content) - starts[0] - _RECORD, row_bytes)
        count_match = re.match(rb" *\d+", header[_ROW_COUNT]) if b"OBSV8" in header else None
        is_padding = rest_bytes < _RECORD and not content[len(content) - rest_bytes :].strip(b" \0")
        if is_padding and (count_match is None or rows >= int(count_match[0])):
            return
    raise TableError("it is a SAS transport file that is cut off, or was changed in a transfer as text; copy it again")


def _headers(content: bytes, kinds: bytes) -> list[int]:
    """Return the offsets of the header records whose kind matches the regular expression `kinds`."""
    matches = re.finditer(rb"HEADER RECORD\*{7}(?:%s)HEADER RECORD!{7}" % kinds, content)
    return [match.start() for match in matches]
