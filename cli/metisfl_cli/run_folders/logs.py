"""Reads the logs of a local run."""

from __future__ import annotations

import re
import time
from collections import deque
from collections.abc import Iterator

import click

from metisfl.text import listed
from metisfl_cli.run_folders.local_run import LocalRun
from metisfl_driver.local.plan import CONTROLLER
from metisfl_driver.local.processes.group import last_lines

_POLL_SECONDS = 0.2
_LAST_LINES = 20
_ERROR = re.compile(r"\d\d:\d\d:\d\d ERROR |(your code|advice): |\w+Error: ")


def read_log(run: LocalRun, learner: str | None, follow: bool, tail: int) -> Iterator[str]:
    """Yield the last `tail` lines of a log.

    With `follow`, also yield new text until the run ends. Raises click.ClickException.
    """
    name = (learner or CONTROLLER).replace("/", "-")
    logs = {file.stem: file for file in sorted(run.folder.logs.glob("*.log"))}
    if name not in logs:
        raise click.ClickException(f"the run in {run} has no log of {name}; it has: {listed(logs) or 'none'}")
    with logs[name].open(encoding="utf-8", errors="replace") as file:
        yield from deque(file, maxlen=tail)
        while follow:
            follow = run.is_running  # After the run has ended, the file is read one more time.
            time.sleep(_POLL_SECONDS)
            yield file.read()


def last_error(run: LocalRun) -> list[str]:
    """Return the last lines of the first log that ends with an error, and the names of other such logs.

    The learners' logs are searched before the controller's.
    """
    logs = sorted(run.folder.logs.glob("*.log"), key=lambda file: (file.stem == CONTROLLER, file))
    failed = [file for file in logs if any(map(_ERROR.match, last_lines(file, _LAST_LINES)))]
    if not failed:
        return []
    first, *others = failed
    lines = [f"the log of {first.stem} ends with:", *(f"  {line}" for line in last_lines(first, _LAST_LINES))]
    if others:
        lines.append(f"other logs with errors: {listed(file.stem for file in others)}")
    return lines
