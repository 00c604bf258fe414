"""A `metisfl` command that the service runs in the background."""

import json
import os
import time
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from metisfl.launcher.endings import last_lines, signal_name
from metisfl.launcher.parent import Launcher, python_module

_GRACE_SECONDS = 20
_DISK_FAILED = 3
_SEARCHED_LINES = 20


class Command:
    """A running command. Its processes end with this one, even if that is killed."""

    def __init__(self, arguments: Sequence[str], directory: Path, log: Path) -> None:
        """Start the command. The log of the previous one is kept as NAME.previous.log. Raises OSError."""
        self.started_at = time.monotonic()
        self._deadline: float | None = None
        with suppress(FileNotFoundError):
            log.replace(log.with_suffix(".previous.log"))
        self._log = log
        with ExitStack() as stack:
            launcher = stack.enter_context(Launcher())
            self._process = launcher.start(python_module("metisfl", *arguments), os.environ, log, directory=directory)
            self._stack = stack.pop_all()

    @property
    def is_stopping(self) -> bool:
        return self._deadline is not None

    def stop(self) -> None:
        """Ask the command to stop, without waiting."""
        if self._deadline is None:
            self._deadline = time.monotonic() + _GRACE_SECONDS
            self._process.terminate()

    def exit_status(self) -> int | None:
        """Return the exit status, or None while the command runs. After its end, none of its processes is left."""
        if self._deadline is not None and time.monotonic() > self._deadline:
            self._process.kill()
        status = self._process.poll()
        if status is not None:
            self._stack.close()
        return status

    def cause(self, status: int) -> str:
        """Say in one line why the command has failed with this exit status."""
        if status < 0:
            return f"it was killed by {signal_name(-status)}"
        lines = []
        with suppress(OSError):
            lines = last_lines(self._log, _SEARCHED_LINES)
        for line in reversed(lines):
            if line.startswith("Error: "):
                return line.removeprefix("Error: ")
            with suppress(ValueError, KeyError, TypeError):
                return str(json.loads(line)["message"])  # The result of `run --json`.
        if status == _DISK_FAILED:  # Then the log cannot be written either.
            return "its disk is full or fails"
        return lines[-1] if lines else f"it has ended with exit status {status}"
