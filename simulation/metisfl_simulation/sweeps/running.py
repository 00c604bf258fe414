"""Starts the jobs of a sweep, several at a time, and shows their progress."""

import re
import time
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import timedelta
from multiprocessing.connection import Connection, wait
from multiprocessing.reduction import send_handle
from pathlib import Path
from typing import cast

from rich.console import Console
from rich.progress import BarColumn, Progress, TextColumn

from metisfl.display.formatting import duration
from metisfl.host.disks import DiskError
from metisfl.launcher.parent import Launcher, python_module
from metisfl_simulation.launch import STOP_SECONDS
from metisfl_simulation.messages import Note, Status
from metisfl_simulation.sweeps.jobs import Check, Done, Train

JOB_STOP_SECONDS = 2 * STOP_SECONDS
_LINE_SECONDS = 5.0


class JobProcesses:
    """The processes of a sweep's jobs. Each has the `environment`, and keeps the descriptor `lock` open."""

    def __init__(self, launcher: Launcher, environment: Mapping[str, str], log: Path, lock: int) -> None:
        self._launcher = launcher
        self._environment = environment
        self._log = log
        self._lock = lock
        self.running: dict[Connection, str] = {}
        """The name of each job."""

    def start(self, name: str, job: Check | Train) -> None:
        """Start a job. Raises OSError."""
        process, connection = self._launcher.connect(python_module(__package__), self._environment, self._log)
        self.running[connection] = name
        with suppress(ConnectionError):  # `receive` reports that the process has ended.
            send_handle(connection, self._lock, process.pid)
            connection.send(job)

    def receive(self, seconds: float) -> Iterator[tuple[str, Status | Note | Done]]:
        """Wait up to `seconds` for messages, and yield each with the name of its job."""
        for connection in cast("list[Connection]", wait(list(self.running), seconds)):
            name = self.running[connection]
            try:
                message = connection.recv()
            except EOFError, OSError:
                message = Done(f"its process has ended unexpectedly; see {self._log}")
            if isinstance(message, Done):
                del self.running[connection]
                connection.close()
            yield name, message

    def close(self) -> None:
        """Interrupt the jobs, and wait for them."""
        for connection in self.running:
            connection.close()
        self._launcher.stop(JOB_STOP_SECONDS)


def train_all(
    processes: JobProcesses, jobs: Sequence[Train], at_once: int, console: Console, *, quiet: bool
) -> Iterator[tuple[str, str]]:
    """Do the jobs, and yield the name of each run that has ended, with its problem if it has failed.

    Raises DiskError if a run cannot write its folder, because the others could not either.
    """
    waiting = deque(jobs)
    rounds = {job.run.name: job.run.definition.federation.spec.termination.max_rounds for job in jobs}
    fractions: dict[str, float] = {}
    shown_notes = set()
    began = last_line_at = time.monotonic()
    columns = BarColumn(20), TextColumn("{task.description}", markup=False)
    has_bar = console.is_terminal and not console.is_dumb_terminal and not quiet
    with Progress(*columns, console=console, transient=True, disable=not has_bar) as bar:
        task = bar.add_task("starting", total=len(jobs))
        while waiting or processes.running:
            # The first run begins alone, because its code may download the data.
            while waiting and len(processes.running) < (at_once if any(fractions.values()) else 1):
                job = waiting.popleft()
                processes.start(job.run.name, job)
            for name, message in processes.receive(1.0):
                match message:
                    case Status():
                        fractions[name] = message.rounds / rounds[name]
                    case Note(text) if (kind := re.sub(r"[\d.]+", "", text)) not in shown_notes:
                        shown_notes.add(kind)
                        console.print(f"{name}: {text}")
                    case Done(problem, is_disk_error=True):
                        raise DiskError(problem)
                    case Done(problem):
                        fractions[name] = 1.0
                        yield name, problem

            done = sum(fractions.values())
            line = f"{len(jobs) - len(waiting) - len(processes.running)} of {len(jobs)} runs have ended"
            if done:
                seconds_left = (time.monotonic() - began) * (len(jobs) - done) / done
                line += f", about {duration(timedelta(seconds=seconds_left))} left"
            bar.update(task, completed=done, description=line)
            if not (has_bar or quiet) and time.monotonic() - last_line_at > _LINE_SECONDS:
                last_line_at = time.monotonic()
                console.print(line)
