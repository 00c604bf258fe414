"""Reports how far a large file has been read or written."""

import os
from collections.abc import Callable, Iterable, Iterator
from typing import BinaryIO

type Progress = Callable[[str, int, int], None]
"""Is told the current step, how many of its bytes are done, and how many it has. A step that only waits has none."""

QUIET_BYTES = 32 << 20
"""Files up to this size report no progress."""

_PIECE_BYTES = 1 << 20


def unreported(step: str, done: int, total: int) -> None:
    """The `Progress` that shows nothing."""


def is_large(nbytes: int) -> bool:
    """Return whether work on this many bytes can take long enough to be reported."""
    return nbytes > QUIET_BYTES


def reported(pieces: Iterable[bytes], step: str, total: int, progress: Progress) -> Iterator[bytes]:
    """Yield the pieces, and report how many of `total` bytes have come, if that is large."""
    done = 0
    for piece in pieces:
        done += len(piece)
        if is_large(total):
            progress(step, done, total)
        yield piece


class ReportingReader:
    """Reads a file, and reports its position if the file is large."""

    def __init__(self, file: BinaryIO, step: str, progress: Progress) -> None:
        self._file = file
        self._step = step
        self._progress = progress
        self._total = os.fstat(file.fileno()).st_size

    def read(self, size: int, /) -> bytes:
        piece = self._file.read(size)
        if piece and is_large(self._total):
            self._progress(self._step, self._file.tell(), self._total)
        return piece

    def __iter__(self) -> Iterator[bytes]:
        """Yield the rest of the file in pieces."""
        while piece := self.read(_PIECE_BYTES):
            yield piece
