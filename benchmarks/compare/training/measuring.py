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
from benchmarks.compare.training.cases import CASE_VARIABLE, LIMIT_SECONDS, WARM_UP_ROUNDS, Case
from benchmarks.compare.training.records import Run
from benchmarks.compare.training.rounds import FOLDER_VARIABLE
from benchmarks.compare.training.systems import System
from metisfl_bench.machine import machine

POLL_SECONDS = 0.01


class _End(NamedTuple):
    """The end of a round, with the time and the CPU time since the start of the command."""

    seconds: float
    cpu_seconds: float


class _Observed(NamedTuple):
    first_round_seconds: float
    before: _End
    """The end of the round before the timed ones."""
    last: _End
    memory_bytes: int
    weights: work.Weights


def measure(name: str, system: System, case: Case, plain_cpu_seconds: float, commit: str | None) -> Run:
    """Raises CompareError if the system fails, or is not done within LIMIT_SECONDS."""
    observed = first_success(lambda: _run(system, case))
    before, last = observed.before, observed.last
    hardware = machine()
    del hardware["versions"]
    return Run(
        system=name,
        learners=case.learners,
        model=case.model,
        rounds=case.last_round,
        first_round_seconds=observed.first_round_seconds,
        round_seconds=(last.seconds - before.seconds) / case.timed_rounds,
        task_cpu_seconds=(last.cpu_seconds - before.cpu_seconds) / (case.timed_rounds * case.learners),
        plain_cpu_seconds=plain_cpu_seconds,
        memory_bytes=observed.memory_bytes,
        day=date.today().isoformat(),
        commit=commit,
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
            command = _Command(started, launch.command, folder)
            observed = _observe(command, system, case, folder)
            started.stop(system.stop_signals)
            return observed


def _observe(command: _Command, system: System, case: Case, folder: Path) -> _Observed:
    def end_of(number: int) -> _End:
        seconds = command.wait_for(system.round_file(folder, number))
        return _End(seconds, usage.total_cpu_seconds(command.pid))

    first = end_of(1)
    tell(f"the first round ended after {first.seconds:.1f} s")
    before = end_of(WARM_UP_ROUNDS)
    last = end_of(case.last_round)
    memory = usage.total_memory_bytes(command.pid)

    model = system.model_file(folder, case.last_round)
    command.wait_for(model)
    return _Observed(first.seconds, before, last, memory, system.read_model(model))


class _Command:
    """A running command, and the log of its output."""

    def __init__(self, started: Children, command: list[str], folder: Path) -> None:
        self._folder = folder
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
        output = (self._folder / "0.log").read_text(errors="replace")
        check_nvflare_log(output)
        if self._process.poll() is not None:
            tell(output[-3000:])
            raise CompareError(f"it ended with status {self._process.returncode} before it wrote {awaited.name}")
        if self._seconds() > LIMIT_SECONDS:
            for log in sorted(self._folder.glob("logs/*.log")):
                tell(log.read_text(errors="replace")[-1000:])
            tell(output[-3000:])
            raise CompareError(f"it has not written {awaited.name} after {LIMIT_SECONDS:g} s")
