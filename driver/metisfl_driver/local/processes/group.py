"""The processes of a run: one process group, its members and their logs."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Protocol, Self

from metisfl_driver.local.processes.forking import ForkError, ForkServer

_TAIL_BYTES = 64 * 1024
_POLL_SECONDS = 0.01


@dataclass(frozen=True)
class Launch:
    """How to start one process of the run."""

    name: str
    argv: tuple[str, ...]
    environment: Mapping[str, str]
    forkable: bool = False
    """The process is a built-in learner, so the fork server can start it."""
    directory: Path | None = None
    """Working directory of a process that is not forked; None for that of this process."""


class RunningProcess(Protocol):
    """A process started from a Launch; standard output and error go to its log."""

    name: str
    log: Path

    @property
    def pid(self) -> int: ...

    def exit_code(self) -> int | None:
        """Return the exit code. It is None while the process runs, and negative if a signal ended it."""

    def terminate(self) -> None: ...

    def kill(self) -> None: ...


class ForkedProcess:
    """A process that the fork server has started."""

    def __init__(self, launch: Launch, log: Path, server: ForkServer) -> None:
        """Let the server fork the process. Raises ForkError."""
        self.name = launch.name
        self.log = log
        self.pid = server.start(launch.environment, log)
        self._server = server

    def exit_code(self) -> int | None:
        return self._server.exit_code(self.pid)

    def terminate(self) -> None:
        self._signal(signal.SIGTERM)

    def kill(self) -> None:
        self._signal(signal.SIGKILL)

    def _signal(self, number: int) -> None:
        if self.exit_code() is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)


class ChildProcess:
    """A process that this process has started directly."""

    def __init__(self, launch: Launch, log: Path, group: int) -> None:
        self.name = launch.name
        self.log = log
        with log.open("ab") as output:
            self._popen = subprocess.Popen(
                launch.argv,
                env=dict(launch.environment),
                cwd=launch.directory,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
                process_group=group,
            )

    @property
    def pid(self) -> int:
        return self._popen.pid

    def exit_code(self) -> int | None:
        return self._popen.poll()

    def terminate(self) -> None:
        self._popen.terminate()

    def kill(self) -> None:
        self._popen.kill()


class ProcessGroup:
    """A context manager that ends all processes that it has started, on exit and also if this process is killed."""

    def __init__(self, logs: Path) -> None:
        self._logs = logs
        self._started: list[RunningProcess] = []
        self._watchdog: subprocess.Popen[bytes] | None = None
        self._fork_server: ForkServer | None = None

    def __enter__(self) -> Self:
        self._watchdog = subprocess.Popen(
            # It only needs the standard library, and starts faster without the rest.
            [sys.executable, "-I", "-S", Path(__file__).with_name("watchdog.py")],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            # A separate group, so that Ctrl-C in a terminal only reaches the runner, which then stops the others in
            # order.
            process_group=0,
        )
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._watchdog is None or self._watchdog.stdin is None:
            return
        self._watchdog.stdin.close()
        self._watchdog.wait()
        for process in self._started:
            process.exit_code()  # This reaps the process.
        if self._fork_server is not None:
            self._fork_server.close()

    def prepare_to_fork(self, environment: Mapping[str, str], wanted: Mapping[str, object]) -> None:
        """Start importing the learners' libraries, so that each learner starts quickly.

        `environment` has the variables that all learners have in common. `wanted` is the server's request.
        """
        if self._watchdog is None:
            raise RuntimeError("processes are started inside the group's context")
        # On other systems, forking a process that has loaded libraries is not safe, and learners are started
        # separately.
        if sys.platform == "linux":
            with suppress(OSError):
                self._fork_server = ForkServer(environment, self._watchdog.pid, wanted)

    def start(self, launch: Launch) -> RunningProcess:
        """Start a process. Its output is appended to `<name>.log`. Raises OSError if it cannot be started."""
        if self._watchdog is None:
            raise RuntimeError("processes are started inside the group's context")
        log = self._logs / f"{launch.name}.log"
        process = self._forked(launch, log) or ChildProcess(launch, log, self._watchdog.pid)
        self._started.append(process)
        return process

    def _forked(self, launch: Launch, log: Path) -> RunningProcess | None:
        """Let the fork server start the process. Returns None if it cannot, so that the caller starts it directly."""
        if not launch.forkable or self._fork_server is None or not self._fork_server.works:
            return None
        try:
            return ForkedProcess(launch, log, self._fork_server)
        except ForkError:
            return None

    def stop(self, grace_seconds: float, impatient: Callable[[], bool]) -> None:
        """Send SIGTERM to all running processes, and SIGKILL to those that remain after `grace_seconds` or once
        `impatient` returns True."""
        running = self._running()
        for process in running:
            process.terminate()
        deadline = time.monotonic() + grace_seconds
        while running := self._running():
            if time.monotonic() >= deadline or impatient():
                for process in running:
                    process.kill()
            time.sleep(_POLL_SECONDS)

    def _running(self) -> list[RunningProcess]:
        return [process for process in self._started if process.exit_code() is None]


def last_lines(log: Path, count: int) -> list[str]:
    """Return the last `count` lines of a log, without trailing blank lines. A missing log has none."""
    try:
        with log.open("rb") as file:
            file.seek(0, os.SEEK_END)
            file.seek(max(0, file.tell() - _TAIL_BYTES))
            text = file.read().decode("utf-8", errors="replace")
    except FileNotFoundError:
        return []
    return text.rstrip().splitlines()[-count:]
