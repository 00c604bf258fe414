"""Reads the logs in the folder of a run."""

import re
import time
from collections import deque
from collections.abc import Callable, Iterator
from pathlib import Path

from metisfl.launcher.endings import last_lines
from metisfl.text import listed
from metisfl_driver.local.plan import CONTROLLER

_POLL_SECONDS = 0.2
_LAST_LINES = 20
_ERROR = re.compile(r"\d\d:\d\d:\d\d ERROR |(your code|advice): |\w+Error: ")


def read_log(log: Path, tail: int, grows: Callable[[], bool] | None) -> Iterator[str]:
    """Yield the last `tail` lines of a log, and then new text for as long as it `grows`."""
    with log.open(encoding="utf-8", errors="replace") as file:
        yield from deque(file, maxlen=tail)
        while grows:
            if not grows():
                grows = None  # The file is read one more time.
            time.sleep(_POLL_SECONDS)
            yield file.read()


def last_error(folder: Path) -> list[str]:
    """Return the last lines of the first log that ends with an error, and the names of other such logs.

    The learners' logs are searched before the controller's.
    """
    logs = sorted(folder.glob("*.log"), key=lambda file: (file.stem == CONTROLLER, file))
    failed = [file for file in logs if any(map(_ERROR.match, last_lines(file, _LAST_LINES)))]
    if not failed:
        return []
    first, *others = failed
    lines = [f"the log of {first.stem} ends with:", *(f"  {line}" for line in last_lines(first, _LAST_LINES))]
    if others:
        lines.append(f"other logs with errors: {listed(file.stem for file in others)}")
    return lines
