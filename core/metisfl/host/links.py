"""Gives a large file a second name instead of a copy.

Writing through one name of a hard link would change the other, so such files are read-only. Each name can still be
moved, deleted or replaced on its own. Small files are copied, because a writable file is worth more than their space.
"""

import os
import shutil
import stat
import sys
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO

from metisfl.host.durability import sync
from metisfl.host.files import replacing, unfinished_path
from metisfl.host.windows import on_windows

LINKED_BYTES = 64 << 20
"""Files from this size on are linked."""

_WRITABLE = stat.S_IWUSR | stat.S_IWGRP | stat.S_IWOTH


def protect(file: Path) -> bool:
    """Make a file read-only, and return whether that keeps this user from writing to it. It does not stop root.

    Raises OSError.
    """
    file.chmod(stat.S_IMODE(file.stat().st_mode) & ~_WRITABLE)
    return not os.access(file, os.W_OK)


def link_if_large(source: Path, target: Path) -> bool:
    """Durably replace `target` by a read-only hard link to `source`, and return whether that was done.

    It is not done for a small file, or where there are no such links. Raises OSError.
    """
    # Windows cannot replace or delete a read-only file.
    if source.stat().st_size < LINKED_BYTES or on_windows():
        return False
    unfinished = unfinished_path(target)
    try:
        unfinished.hardlink_to(source)
    except OSError:
        return False
    try:
        protect(unfinished)
        unfinished.replace(target)
    finally:
        unfinished.unlink(missing_ok=True)  # A rename does nothing if both names already are the same file.
    sync(target.parent)
    return True


def clone(original: BinaryIO, copy: BinaryIO) -> bool:
    """Let `copy` share the blocks of `original` until either is written, and return whether the file system can.

    XFS and Btrfs can on Linux, and ext4 cannot.
    """
    if sys.platform == "linux":
        import fcntl

        with suppress(OSError):
            fcntl.ioctl(copy, fcntl.FICLONE, original.fileno())
            return True
    return False


def duplicate(source: Path, target: Path) -> None:
    """Durably give `target` the content of `source`, as a link or else as a copy. Raises OSError."""
    if not link_if_large(source, target):
        with source.open("rb") as original, replacing(target) as copy:
            shutil.copyfileobj(original, copy)
