"""Starts the processes of a run, and restarts them if they exit."""

import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

from metisfl.launcher.endings import last_lines
from metisfl.launcher.parent import Child, Launcher
from metisfl_driver.local.processes.restarts import MAX_RESTARTS, Abandon, Fatal, Verdict

_SHOWN_LOG_LINES = 20

Judge = Callable[[int, int], Verdict]


@dataclass(frozen=True)
class Launch:
    """How to start one process of the run."""

    name: str
    argv: tuple[str, ...]
    environment: Mapping[str, str]
    forkable: bool = False
    """The process is a learner that may use the libraries of the fork server."""


class ProcessFailedError(Exception):
    """A process has failed and is not restarted. `lines` has the last lines of its log."""

    def __init__(self, name: str, why: str, log: Path, lines: list[str]) -> None:
        super().__init__(f"{name} ended: {why}")
        self.name = name
        self.log = log
        self.lines = lines


@dataclass
class Member:
    """A process that the supervisor manages."""

    launch: Launch
    judge: Judge
    process: Child
    restarts: int = 0
    restart_at: float | None = None
    released: bool = False

    @property
    def name(self) -> str:
        return self.launch.name


class Supervisor:
    """Starts processes, and restarts those that exit. `note` receives messages for the user, one line each."""

    def __init__(self, launcher: Launcher, logs: Path, note: Callable[[str], None]) -> None:
        self._launcher = launcher
        self._logs = logs
        self._note = note
        self._members: dict[str, Member] = {}

    def start(self, launch: Launch, judge: Judge) -> None:
        """Start a process and manage it from now on."""
        self._members[launch.name] = Member(launch, judge, self._start(launch))

    def replace(self, launch: Launch) -> None:
        """Use this launch for later restarts of the member with the same name."""
        self._members[launch.name].launch = launch

    def restarts(self) -> dict[str, int]:
        """How often each process was restarted."""
        return {name: member.restarts for name, member in self._members.items()}

    @property
    def is_restarting(self) -> bool:
        """Whether a process waits for its restart."""
        return any(member.restart_at is not None for member in self._members.values())

    def log_end(self, name: str) -> list[str]:
        """The last lines of a process's log."""
        return last_lines(self.log(name), _SHOWN_LOG_LINES)

    def log(self, name: str) -> Path:
        """The log file of a process."""
        return self._logs / f"{name}.log"

    def ended(self) -> list[str]:
        """Return the names of the processes that have exited, and are neither released nor waiting for a restart."""
        return [
            member.name
            for member in self._members.values()
            if not member.released and member.restart_at is None and member.process.poll() is not None
        ]

    def judge(self, names: Iterable[str]) -> None:
        """Handle processes that have exited. Raises ProcessFailedError for one that must not be restarted."""
        now = time.monotonic()
        for name in names:
            member = self._members[name]
            exit_code = member.process.poll()
            if exit_code is not None:
                self._judge(member, exit_code, now)

    def restart_due(self) -> None:
        """Restart processes whose delay has passed."""
        now = time.monotonic()
        for member in self._members.values():
            if member.restart_at is not None and now >= member.restart_at:
                self._restart(member)

    def release(self, names: Iterable[str]) -> None:
        """Let these processes exit from now on without being restarted."""
        for name in names:
            self._members[name].released = True
            self._members[name].restart_at = None

    def exit_codes(self, names: Iterable[str]) -> dict[str, int | None]:
        """Return the exit code of each process, or None for one that is still running."""
        return {name: self._members[name].process.poll() for name in names}

    def ended_with(self, exit_code: int) -> list[str]:
        """The processes that have exited with this status."""
        return [name for name, code in self.exit_codes(self._members).items() if code == exit_code]

    def _start(self, launch: Launch) -> Child:
        return self._launcher.start(launch.argv, launch.environment, self.log(launch.name), fork=launch.forkable)

    def _judge(self, member: Member, exit_code: int, now: float) -> None:
        """Act on the verdict for a process that has exited: schedule its restart, give it up, or end the run."""
        verdict = member.judge(exit_code, member.restarts)
        if isinstance(verdict, Fatal):
            member.released = True
            raise ProcessFailedError(member.name, verdict.why, self.log(member.name), self.log_end(member.name))
        if isinstance(verdict, Abandon):
            member.released = True
            self._note(f"{member.name} ended: {verdict.why}; the run continues without it, see {self.log(member.name)}")
            return
        member.restart_at = now + verdict.delay_seconds
        attempt = f"restart {member.restarts + 1} of at most {MAX_RESTARTS}"
        self._note(f"{member.name} ended: {verdict.why}; {attempt} in {verdict.delay_seconds:g} s")

    def _restart(self, member: Member) -> None:
        member.restart_at = None
        member.restarts += 1
        member.process = self._start(member.launch)
        self._note(f"{member.name} restarted as process {member.process.pid}")
