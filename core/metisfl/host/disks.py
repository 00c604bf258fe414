"""Recognises errors of full, read-only and broken disks, and explains them."""

import errno
import os
import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryFile

TOO_SMALL = "the disk is too small: "
"""The beginning of the error of a controller whose disk cannot hold the run."""

IS_FULL = "the disk is full"
"""The end of the error of a process that has run out of space."""

_FULL = frozenset({errno.ENOSPC, errno.EDQUOT})
_ERRNOS = _FULL | {errno.EROFS, errno.EIO, errno.EFBIG}
_SQLITE_CODES = frozenset(
    {
        sqlite3.SQLITE_FULL,
        sqlite3.SQLITE_IOERR,
        sqlite3.SQLITE_READONLY,
        sqlite3.SQLITE_CANTOPEN,
        sqlite3.SQLITE_CORRUPT,
        sqlite3.SQLITE_NOTADB,
    }
)
_PROBE_BYTES = 1 << 16


class DiskError(RuntimeError):
    """A folder cannot be written. The message names it and says why."""


@contextmanager
def disk_errors(folder: Path, raised: type[Exception] = DiskError) -> Iterator[None]:
    """Replaces disk errors that the block raises by `raised`, with a message that names the folder. Other exceptions
    pass."""
    try:
        yield
    except (OSError, sqlite3.Error) as error:
        if not _is_disk_error(error):
            raise
        raise raised(f"{_failed_path(error, folder)} cannot be written: {_cause(error, folder)}") from error


def check_room(folder: Path, nbytes: int = 0) -> None:
    """Check that the folder can be written, and that its disk has `nbytes` free. Raises DiskError if not."""
    with disk_errors(folder):
        if shutil.disk_usage(folder).free < nbytes:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        with TemporaryFile(dir=folder) as file:
            file.write(bytes(_PROBE_BYTES))
            file.flush()
            os.fsync(file.fileno())


def _is_disk_error(error: OSError | sqlite3.Error) -> bool:
    if isinstance(error, OSError):
        return error.errno in _ERRNOS
    return _sqlite_code(error) in _SQLITE_CODES


def _failed_path(error: OSError | sqlite3.Error, folder: Path) -> Path:
    """Return the path to name in a message: the error's file if that is outside of `folder`, and else `folder`."""
    file = getattr(error, "filename", None)
    return Path(file) if file and folder not in Path(file).parents else folder


def _cause(error: OSError | sqlite3.Error, folder: Path) -> str:
    """Return the cause of a storage error in `folder` as a clause. It may create a temporary file to find out."""
    code = getattr(error, "errno", None)
    if code in _FULL or _sqlite_code(error) == sqlite3.SQLITE_FULL:
        return IS_FULL
    if code == errno.EROFS:
        return "the disk is read-only"
    if isinstance(error, sqlite3.Error):
        # SQLite only says that it cannot open a file. The operating system knows why.
        try:
            TemporaryFile(dir=folder).close()
        except OSError as cause:
            return _cause(cause, folder)
    return f"the disk fails ({getattr(error, 'strerror', None) or error})"


def _sqlite_code(error: Exception) -> int:
    """The primary result code, which is in the lowest bits. Errors that Python's module raises have none."""
    return getattr(error, "sqlite_errorcode", 0) & 0xFF
