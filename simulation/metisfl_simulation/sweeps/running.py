"""Starts the jobs of a sweep, several at a time, and shows their progress."""

from __future__ import annotations

import os
import re
import signal
import time
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import timedelta
from multiprocessing import Pipe
from multiprocessing.connection import Connection, wait
from multiprocessing.reduction import send_handle
from pathlib import Path
from typing import cast

from rich.console import Console
from rich.progress import BarColumn, Progress, TextColumn

from metisfl.display.formatting import duration
from metisfl.host.disks import DiskError
from metisfl.time_limits import HANG_SECONDS
from metisfl_simulation.children import spawn
from metisfl_simulation.launch import STOP_SECONDS, end_group
from metisfl_simulation.messages import Note, Status
from metisfl_simulation.sweeps.jobs import Check, Done, Train

_LINE_SECONDS = 5.0


class Server:
    """The connection to a sweep's server, and those to the processes of its jobs."""

    def __init__(self, connection: Connection, log: Path) -> None:
        self._connection = connection
        self._log = log
        self.running: dict[Connection, tuple[str, int]] = {}
        """The name and the process id of each job."""

    def start(self, name: str, job: Check | Train) -> None:
        """Start a job. Raises OSError."""
        own_end, job_end = Pipe()
        with suppress(EOFError, ConnectionError):
            with job_end:
                send_handle(self._connection, job_end.fileno(), 0)
            if own_end.poll(HANG_SECONDS):
                self.running[own_end] = name, own_end.recv()
                return own_end.send(job)
        raise OSError(f"its processes cannot be started; see {self._log}")

    def receive(self, seconds: float) -> Iterator[tuple[str, Status | Note | Done]]:
        """Wait up to `seconds` for messages, and yield each with the name of its job."""
        for connection in cast("list[Connection]", wait(list(self.running), seconds)):
            name, _ = self.running[connection]
            try:
                message = connection.recv()
            except (EOFError, OSError):
                message = Done(f"its process has ended unexpectedly; see {self._log}")
            if isinstance(message, Done):
                del self.running[connection]
                connection.close()
            yield name, message


@contextmanager
def serving(environment: Mapping[str, str], modules: Sequence[str], log: Path, lock: int) -> Iterator[Server]:
    """Provide a server that preloads the libraries of `modules`. At the end, interrupt its jobs and wait for them."""
    process, connection = spawn("metisfl_simulation.sweeps", environment, log, arguments=modules, new_session=True)
    server = Server(connection, log)
    try:
        send_handle(connection, lock, 0)
        yield server
    finally:
        for _, pid in server.running.values():
            with suppress(ProcessLookupError):
                os.kill(pid, signal.SIGTERM)
        deadline = time.monotonic() + 2 * STOP_SECONDS
        with suppress(Exception):  # The interrupt may have come in the middle of a message.
            while server.running and time.monotonic() < deadline:
                list(server.receive(1.0))
        for each in (connection, *server.running):
            each.close()
        end_group(process)


def train_all(
    server: Server, jobs: Sequence[Train], at_once: int, console: Console, *, quiet: bool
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
        while waiting or server.running:
            # The first run begins alone, because its code may download the data.
            while waiting and len(server.running) < (at_once if any(fractions.values()) else 1):
                job = waiting.popleft()
                server.start(job.run.name, job)
            for name, message in server.receive(1.0):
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
            line = f"{len(jobs) - len(waiting) - len(server.running)} of {len(jobs)} runs have ended"
            if done:
                seconds_left = (time.monotonic() - began) * (len(jobs) - done) / done
                line += f", about {duration(timedelta(seconds=seconds_left))} left"
            bar.update(task, completed=done, description=line)
            if not (has_bar or quiet) and time.monotonic() - last_line_at > _LINE_SECONDS:
                last_line_at = time.monotonic()
                console.print(line)
