"""Turns the bytes of a CSV or JSON file into text."""

import codecs
import io
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import chain
from typing import BinaryIO, TextIO

import chardet

from metisfl_reader.cells import ReaderArguments
from metisfl_reader.errors import TableError
from metisfl_reader.options import PREFIX

MAX_CHARACTERS = 16_000_000
"""The most characters that a line or a cell of a text file can have."""

_BLOCK_BYTES = 1 << 20
_SAMPLE_BYTES = 8 << 20
_ENDS_EARLY = ("unexpected end of data", "truncated data", "incomplete multibyte sequence")
_WINDOWS = "cp1252"
_ENCODINGS = ("ascii", "utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32", _WINDOWS)
"""The encodings that are recognised. With Cyrillic, Japanese or Chinese ones among them, chardet misreads Western
tables, which have few words: it takes `años` for Russian, and `Größe` for Chinese."""


def encoding_of(file: BinaryIO, request: ReaderArguments) -> str:
    """Return the encoding that the site has set, or else that of the file, which is rewound. Raises TableError if it
    is not text."""
    if request.options.encoding:
        return request.options.encoding

    # Only a part that is not ASCII shows the encoding. To examine all of a large file would take a fifth longer.
    head = file.read(_BLOCK_BYTES)
    blocks = chain([head], iter(lambda: file.read(_BLOCK_BYTES), b""))
    sample = next((block for block in blocks if not block.isascii()), head) + file.read(_SAMPLE_BYTES)
    file.seek(0)

    detected = chardet.detect(sample, include_encodings=_ENCODINGS, max_bytes=len(sample) + 1, compat_names=False)
    found = detected["encoding"]
    if found is None:
        raise TableError("it is neither text nor a table in a known format; save it as CSV, .xlsx or Parquet")
    if found == _WINDOWS and not sample.isascii():
        request.log(f"it is not UTF-8, and is read as Windows-1252; parameter {PREFIX}encoding names another encoding")
    return found


@contextmanager
def open_text(file: BinaryIO, encoding: str) -> Iterator[TextIO]:
    """Open a binary file as text with unchanged line breaks, and close it afterwards. Raises TableError."""
    try:
        with io.TextIOWrapper(file, encoding, error_handler(encoding), newline="") as text:
            yield text
    except UnicodeError as error:
        if isinstance(error, UnicodeDecodeError) and error.reason in _ENDS_EARLY:
            raise TableError(f"it ends within a character of {encoding}, so it may be cut off; copy it again") from None
        raise TableError(f"it is not text in {encoding} ({error}); set parameter {PREFIX}encoding") from None


def long_line(number: int) -> TableError:
    return TableError(f"line {number} has more than {MAX_CHARACTERS:,} characters; shorten or remove its longest cells")


def error_handler(encoding: str) -> str:
    """Return the `errors` argument with which a table in this encoding is read and written."""
    return "metisfl.undefined_bytes" if encoding == _WINDOWS else "strict"


def _undefined_bytes(error: UnicodeError) -> tuple[str | bytes, int]:
    """Map the five bytes that Python's Windows-1252 lacks to the characters of the same number, as Windows does.

    They occur in files of other encodings, which can still be used if the declared columns are ASCII.
    """
    assert isinstance(error, UnicodeDecodeError | UnicodeEncodeError)
    part = error.object[error.start : error.end]
    return part.encode("latin-1") if isinstance(part, str) else part.decode("latin-1"), error.end


codecs.register_error("metisfl.undefined_bytes", _undefined_bytes)
