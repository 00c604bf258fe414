"""Runs one system once, and watches its files and processes from outside, in the same way for every system."""

from __future__ import annotations

import time
from datetime import date
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from benchmarks.compare.attempts import check_nvflare_log, first_success
from benchmarks.compare.children import Children, CompareError, children
from benchmarks.compare.output import tell
from benchmarks.compare.training import reference, usage, work
from benchmarks.compare.training.cases import CASE_VARIABLE, WARM_UP_ROUNDS, Case
from benchmarks.compare.training.records import Run
from benchmarks.compare.training.rounds import FOLDER_VARIABLE
from benchmarks.compare.training.systems import System
from benchmarks.suite.records import current_commit
from metisfl_bench.machine import machine

LIMIT_SECONDS = 600.0
POLL_SECONDS = 0.01


class _Observed(NamedTuple):
    first_round_seconds: float
    timed_seconds: float
    timed_cpu_seconds: float
    memory_bytes: int
    weights: work.Weights


def measure(name: str, system: System, case: Case, plain_cpu_seconds: float) -> Run:
    """Raises CompareError if the system fails, or is not done within LIMIT_SECONDS."""
    observed = first_success(lambda: _run(system, case))
    hardware = machine()
    del hardware["versions"]
    return Run(
        system=name,
        learners=case.learners,
        model=case.model,
        rounds=case.last_round,
        first_round_seconds=observed.first_round_seconds,
        round_seconds=observed.timed_seconds / case.timed_rounds,
        task_cpu_seconds=observed.timed_cpu_seconds / (case.timed_rounds * case.learners),
        plain_cpu_seconds=plain_cpu_seconds,
        memory_bytes=observed.memory_bytes,
        day=date.today().isoformat(),
        commit=current_commit(),
        versions=system.versions(),
        machine=hardware,
        changes=reference.changes_of(case.model, observed.weights),
    )


def _run(system: System, case: Case) -> _Observed:
    # The name is short because Ray creates sockets below this folder, and their paths are limited to 107 bytes.
    with TemporaryDirectory(prefix="compare-", ignore_cleanup_errors=True) as name:
        folder = Path(name)
        variables = {CASE_VARIABLE: case.name, FOLDER_VARIABLE: name}
        with system.launch(case, folder) as launch, children(folder, launch.environment | variables) as started:
            command = _Command(started, launch.command, log=folder / "0.log")
            return _observe(command, system, case, folder)


def _observe(command: _Command, system: System, case: Case, folder: Path) -> _Observed:
    first_round = command.wait_for(system.round_file(folder, 1))
    tell(f"the first round ended after {first_round:.1f} s")

    began = command.wait_for(system.round_file(folder, WARM_UP_ROUNDS))
    cpu_before = usage.total_cpu_seconds(command.pid)
    ended = command.wait_for(system.round_file(folder, case.last_round))
    cpu_after = usage.total_cpu_seconds(command.pid)
    memory = usage.total_memory_bytes(command.pid)

    model_file = system.model_file(case, folder)
    command.wait_for(model_file)
    return _Observed(first_round, ended - began, cpu_after - cpu_before, memory, system.read_model(model_file))


class _Command:
    """A running command, and the log of its output."""

    def __init__(self, started: Children, command: list[str], log: Path) -> None:
        self._log = log
        self._began = time.monotonic()
        self._process = started.start(*command)
        self.pid = self._process.pid

    def wait_for(self, path: Path) -> float:
        """Return the seconds from the start of the command until the file exists. Raises CompareError or
        AttemptError."""
        next_check = 0.0
        while not path.exists():
            # Reading the log at every poll would take CPU time from the system.
            if self._seconds() > next_check:
                self._check(path)
                next_check = self._seconds() + 1
            time.sleep(POLL_SECONDS)
        return self._seconds()

    def _seconds(self) -> float:
        return time.monotonic() - self._began

    def _check(self, awaited: Path) -> None:
        output = self._log.read_text(errors="replace")
        check_nvflare_log(output)
        if self._process.poll() is not None:
            tell(output[-3000:])
            raise CompareError(f"it ended with status {self._process.returncode} before it wrote {awaited.name}")
        if self._seconds() > LIMIT_SECONDS:
            tell(output[-3000:])
            raise CompareError(f"it has not written {awaited.name} after {LIMIT_SECONDS:g} s")
