"""The time at which a file was created, which tells it from its copies. Renaming it or changing its owner keeps it."""

import ctypes
import os
import struct
from pathlib import Path

# See statx(2). Python only has this call from 3.15 on.
_AT_FDCWD = -100
_STATX_BTIME = 0x800
_MASK_AND_BIRTH_TIME = struct.Struct("=I76xqI164x")


def birth_time(path: Path) -> float | None:
    """Return the seconds since the epoch, or None if the system or the file system does not record that time."""
    statx = getattr(ctypes.CDLL(None), "statx", None)
    if statx is None:
        return getattr(path.stat(), "st_birthtime", None)
    answer = ctypes.create_string_buffer(_MASK_AND_BIRTH_TIME.size)
    if statx(_AT_FDCWD, os.fsencode(path), 0, _STATX_BTIME, answer) != 0:
        return None
    mask, seconds, nanoseconds = _MASK_AND_BIRTH_TIME.unpack(answer.raw)
    return seconds + nanoseconds / 1e9 if mask & _STATX_BTIME else None
