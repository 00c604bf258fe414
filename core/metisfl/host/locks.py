"""Advisory file locks. A lock belongs to an open file, and ends when the last descriptor of that file is closed.

The functions import `fcntl` themselves, because Windows lacks it, and commands that work there import this module.
"""

import os
import time
from pathlib import Path

from metisfl.host.files import PRIVATE

_RETRY_SECONDS = 0.01


def lock(descriptor: int) -> None:
    """Lock an open file, waiting for as long as another process holds the lock. Raises OSError."""
    import fcntl

    fcntl.flock(descriptor, fcntl.LOCK_EX)


def try_lock(descriptor: int, *, wait_seconds: float = 0, shared: bool = False) -> bool:
    """Try to lock an open file or folder for up to `wait_seconds`, and return whether that succeeded.

    A `shared` lock only conflicts with locks that are not shared. Raises OSError if the file system has no locks.
    """
    import fcntl

    kind = fcntl.LOCK_SH if shared else fcntl.LOCK_EX
    deadline = time.monotonic() + wait_seconds
    while True:
        try:
            fcntl.flock(descriptor, kind | fcntl.LOCK_NB)
        except BlockingIOError:
            if time.monotonic() >= deadline:
                return False
            time.sleep(_RETRY_SECONDS)
        else:
            return True


def open_locked(path: Path) -> int | None:
    """Open and lock a file, and return its descriptor, or None if another process holds the lock.

    A missing file is created so that only its owner can read it. Raises OSError.
    """
    descriptor = os.open(path, os.O_RDWR | os.O_CREAT, PRIVATE)
    if try_lock(descriptor):
        return descriptor
    os.close(descriptor)
    return None
