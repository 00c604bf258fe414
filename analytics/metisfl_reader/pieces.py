"""Opens a large table piece by piece, so that the memory does not grow with its rows.

This works for CSV and similar text files, also with gzip, and for a Parquet file. Other formats are one piece.
"""

import gzip
from collections.abc import Callable, Iterator
from functools import partial
from os import PathLike
from pathlib import Path
from typing import Any, BinaryIO, cast

from metisfl_reader import delimited, frames
from metisfl_reader.cells import ReaderArguments, Sheet
from metisfl_reader.errors import decoding
from metisfl_reader.files import GZIP, is_text, open_sheet

PIECE_BYTES = 2 << 20
"""About how much of a file is in one piece."""


def open_pieces(source: Any, request: ReaderArguments) -> Iterator[tuple[Sheet, bool]]:
    """Yield the cells of `source` in consecutive pieces, each with whether it is the last. Raises TableError.

    The last piece is never small, so that notes and totals at the end of a table are recognised as in one piece.
    """
    pieces = None
    if isinstance(source, str | PathLike) and Path(source).is_file():
        pieces = _pieces_of_file(Path(source), request)
    if pieces is None:
        yield open_sheet(source, request), True
        return
    with decoding("a table"):
        for sheet, is_last in pieces:
            yield sheet.without_empty_rows(), is_last


def _pieces_of_file(path: Path, request: ReaderArguments) -> Iterator[tuple[Sheet, bool]] | None:
    """Return the pieces of a file, or None if it is small, cannot be divided, or has a fault in its beginning."""
    open_file = cast("Callable[[], BinaryIO]", partial(path.open, "rb"))
    try:
        with open_file() as file:
            head = file.read(PIECE_BYTES)
        if frames.is_parquet(head):
            return frames.read_parquet_pieces(path, request, PIECE_BYTES)
        if head.startswith(GZIP):
            open_file = cast("Callable[[], BinaryIO]", partial(gzip.open, path))
            with decoding("a gzip file"), open_file() as file:
                head = file.read(PIECE_BYTES)
    except OSError:
        return None  # `open_sheet` explains the fault.
    if len(head) < PIECE_BYTES or not is_text(head):
        return None
    return delimited.read_delimited_pieces(open_file(), request, PIECE_BYTES)
