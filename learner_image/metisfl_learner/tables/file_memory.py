"""What a simulation's worker remembers of the tables' files, because it creates a learner for each task."""

import stat
import time
from collections.abc import Hashable
from dataclasses import dataclass, field
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from metisfl_learner.tables.held_out_rows import LabelledRows
    from metisfl_reader.reading import TableRows

MOST_BYTES = 256 << 20
"""The limit for the rows of all files. Each worker gets the tasks of all clients, and must not hold all their data."""

_SETTLED_SECONDS = 2.0
"""File systems round their times, so a second edit of a file that is younger than this may not show."""


@dataclass(eq=False)
class KnownFile:
    """What has been computed from the content of a file."""

    version: Hashable = None
    rows: TableRows | None = None
    nbytes: int = 0
    labelled: LabelledRows | None = None
    plausible_units: set[Hashable] = field(default_factory=set)
    """The parts of the file whose comparison with the other sites' statistics has found nothing to report."""


class FileMemory:
    """Keeps a `KnownFile` for each file until that file changes. A `key` has a file's name and how it is read."""

    def __init__(self, most_bytes: int = MOST_BYTES) -> None:
        self._files: dict[Hashable, KnownFile] = {}
        self._free_bytes = most_bytes

    def of(self, source: Any, key: Hashable) -> KnownFile:
        """Return what is known of a file's present content. Nothing is kept of other sources, such as a DataFrame."""
        version = _version_of(source)
        if key in self._files and self._files[key].version != version:
            self._free_bytes += self._files.pop(key).nbytes
        if version is None:
            return KnownFile()
        return self._files.setdefault(key, KnownFile(version))

    def keep_rows(self, key: Hashable, rows: TableRows) -> None:
        """Keep the rows that were read after `of`, or forget the file if there is no room for them."""
        if (known := self._files.get(key)) is None:
            return
        nbytes = sum(map(_bytes_of, rows.columns.values()))
        if nbytes > self._free_bytes:
            del self._files[key]
            return
        known.rows = rows
        known.nbytes = nbytes
        self._free_bytes -= nbytes


def _version_of(source: Any) -> Hashable | None:
    """Return a value that changes with every edit of a file, or None if there is none."""
    if not isinstance(source, str | PathLike):
        return None
    try:
        status = Path(source).stat()
    except OSError, ValueError:
        return None  # The reader says what is wrong.
    if not stat.S_ISREG(status.st_mode) or time.time() - status.st_mtime < _SETTLED_SECONDS:
        return None
    return status.st_dev, status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def _bytes_of(column: Any) -> int:
    of_texts = sum(len(text) for text in column if isinstance(text, str)) if column.dtype.hasobject else 0
    return int(column.nbytes) + of_texts
