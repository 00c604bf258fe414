"""Calls Linux functions that Python does not have."""

import ctypes
import os
from contextlib import suppress
from pathlib import Path

# Options of prctl(2).
SET_PARENT_DEATH_SIGNAL = 1
SET_SECCOMP = 22
SET_CHILD_SUBREAPER = 36
SET_NO_NEW_PRIVILEGES = 38


def call(function: str, *arguments: int | bytes | None) -> int:
    """Call a function of the C library, and return its result. Raises OSError if that is negative."""
    c_function = getattr(ctypes.CDLL(None, use_errno=True), function)
    result = int(c_function(*(ctypes.c_long(each) if isinstance(each, int) else each for each in arguments)))
    if result < 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{function}: {os.strerror(number)}")
    return result


def prctl(option: int, first: int, second: int = 0) -> None:
    """Call prctl(2). Raises OSError."""
    call("prctl", option, first, second, 0, 0)


def parent_of(process: int) -> int:
    """Return the id of a process's parent, or 0 if the process has no parent or does not exist."""
    with suppress(OSError, IndexError):
        status = Path(f"/proc/{process}/stat").read_bytes()
        # The format is "PID (NAME) STATE PARENT ...", and the name can contain spaces and parentheses.
        fields_after_name = status.rpartition(b")")[2].split()
        return int(fields_after_name[1])
    return 0
