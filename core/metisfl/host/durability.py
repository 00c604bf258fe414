"""Makes files survive a power failure.

A file is durable once its content has been synced and then, under its final name, the directory that contains it.
"""

import errno
import os
from pathlib import Path

from metisfl.host.windows import on_windows


def sync(path: Path) -> None:
    """Sync a file, or a directory in which files were created, renamed or removed. Raises OSError."""
    # Windows cannot open a directory, and only syncs files that are open for writing.
    if on_windows() and path.is_dir():
        return
    descriptor = os.open(path, os.O_RDWR if on_windows() else os.O_RDONLY)
    try:
        os.fsync(descriptor)
    except OSError as error:
        # Some network file systems cannot sync a directory.
        if error.errno not in (errno.EINVAL, errno.ENOTSUP) or not path.is_dir():
            raise
    finally:
        os.close(descriptor)


def make_directory(path: Path) -> None:
    """Create a directory durably, with its missing parents. Raises OSError."""
    missing = [folder for folder in (path, *path.parents) if not folder.exists()]
    path.mkdir(parents=True, exist_ok=True)
    for folder in missing:
        sync(folder.parent)
