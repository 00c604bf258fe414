"""Says how a child has ended, from its log and its exit status."""

import os
import signal
from pathlib import Path
from typing import IO

_TAIL_BYTES = 64 * 1024


def last_lines(log: Path, count: int) -> list[str]:
    """Return the last `count` lines of a log, without trailing blank lines. A missing log has none."""
    try:
        with log.open("rb") as file:
            return _tail(file)[-count:]
    except FileNotFoundError:
        return []


def last_line(output: IO[bytes]) -> str:
    """Return the last line of an open file that is not blank, or an empty string."""
    return "".join(_tail(output)[-1:])


def _tail(file: IO[bytes]) -> list[str]:
    size = file.seek(0, os.SEEK_END)
    file.seek(max(0, size - _TAIL_BYTES))
    return file.read().decode("utf-8", errors="replace").rstrip().splitlines()


def ending_of(status: int) -> str:
    """Return how a process has ended, as the rest of a sentence. A negative `status` is the number of a signal."""
    return f"was killed by {signal_name(-status)}" if status < 0 else f"has ended with status {status}"


def signal_name(number: int) -> str:
    try:
        return signal.Signals(number).name
    except ValueError:
        return f"signal {number}"
