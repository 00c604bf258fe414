"""Measures rounds with and without transfer processes: python -m benchmarks.experiments.scaling [--help]

A real controller with mutual TLS serves the learners of `metisfl bench round`. Each run begins at full speed, which
gives the CPU times. Then the controller gets slow cores (`slow_cores`), while the learners keep their speed.
"""

import statistics
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

import click

from benchmarks.experiments.slow_cores import slow_cores
from benchmarks.report import page, scaling
from benchmarks.report.__main__ import PAGE
from benchmarks.suite.plan import SCALING
from benchmarks.suite.records import RESULTS, Record
from metisfl.variables import ControllerVariable
from metisfl_bench.certificates import environment, prepared
from metisfl_bench.cpu_time import cpu_seconds
from metisfl_bench.load import GROUP, Load
from metisfl_bench.machine import machine
from metisfl_bench.processes import BenchError, Controller, Process, Setup, controller, process

SPEED = 1 / 16
"""The share of a real core that a slow one has. Sixteen of them then leave one of two real cores to the learners."""

CORES = 8
PROCESSES = 4
"""The slow cores and the transfer processes of the table."""

CURVE_CORES = (16, 8, 4, 2, 1)
CURVE_PROCESSES = 8
"""The slow cores and the transfer processes of the plot."""

WARM_ROUNDS = 2
ROUND_LIMIT_SECONDS = 300


class Size(NamedTuple):
    """A federation, and its numbers of timed rounds at full speed and on each number of slow cores."""

    learners: int
    parameters: int
    rounds: int
    slow_rounds: int


SIZES = (Size(100, 100_000, 8, 2), Size(25, 1_000_000, 8, 1), Size(10, 10_000_000, 3, 1))
TINY_SIZES = (Size(3, 10_000, 2, 1),)


@dataclass(frozen=True)
class Run:
    """One controller, with its transfer processes and the numbers of slow cores that it gets in turn."""

    size: Size
    processes: int = 0
    cores: tuple[int, ...] = ()


class Clocks(NamedTuple):
    wall: float
    loop: float
    cpu: float


def measure(run: Run) -> dict[str, Any]:
    """Return the mean times of a round at full speed, and its time on each number of slow cores. Raises BenchError."""
    size = run.size
    # The number of slow cores in each round, or 0 for full speed. The last round is not timed.
    slow = [cores for cores in run.cores for _ in range(size.slow_rounds)]
    schedule = [0] * (WARM_ROUNDS + size.rounds) + slow + [0]
    with tempfile.TemporaryDirectory(prefix="metisfl-bench-") as name, slow_cores(SPEED) as emulation:
        folder = Path(name)
        certificates = prepared(folder, GROUP)
        variables = environment(certificates) | {ControllerVariable.LOG_LEVEL: "INFO"}
        setup = Setup(size.learners, len(schedule), tls=True, environment=variables, transfer_processes=run.processes)
        with controller(setup, folder) as running:
            tls_dir = str(certificates.learners(GROUP))
            load = Load(running.grpc, 0, size.learners, "uniform16", size.parameters, False, tls_dir=tls_dir)
            with process(["-m", "metisfl_bench.load", load.to_json()], folder) as learners:
                pids = running.pids()
                ends = []
                for cores, _ in zip(schedule[1:], _commits(running, learners), strict=False):
                    ends.append(_clocks(pids))
                    if cores:
                        emulation.limit(pids, cores)
                    else:
                        emulation.lift()
                learners.wait(ROUND_LIMIT_SECONDS)

    first, last = ends[WARM_ROUNDS - 1], ends[WARM_ROUNDS - 1 + size.rounds]
    wall, loop, cpu = ((after - before) / size.rounds for before, after in zip(first, last, strict=True))
    slow_seconds = {
        str(cores): statistics.mean(ends[n].wall - ends[n - 1].wall for n in range(len(ends)) if schedule[n] == cores)
        for cores in run.cores
    }
    return {"round_seconds": wall, "loop_seconds": loop, "cpu_seconds": cpu, "slow_round_seconds": slow_seconds}


def _commits(running: Controller, learners: Process) -> Iterator[None]:
    """Yield when a round has been committed. This follows the log, because requests would load the event loop."""
    with running.process.errors.open() as log:
        deadline = time.monotonic() + ROUND_LIMIT_SECONDS
        while time.monotonic() < deadline:
            line = log.readline()
            if "round committed" in line:
                yield
                deadline = time.monotonic() + ROUND_LIMIT_SECONDS
            elif not line:
                running.process.check()
                learners.check()
                time.sleep(0.003)
    raise BenchError(f"a round took longer than {ROUND_LIMIT_SECONDS} s:\n{running.process.tail()}")


def _clocks(pids: list[int]) -> Clocks:
    # Unlike `stat`, this file has nanoseconds, which the short time of the main thread needs.
    loop_nanoseconds = int(Path(f"/proc/{pids[0]}/schedstat").read_text().split()[0])
    return Clocks(time.monotonic(), loop_nanoseconds / 1e9, sum(map(cpu_seconds, pids)))


def _runs(sizes: tuple[Size, ...]) -> Iterator[Run]:
    """Yield the runs of one repetition. The plot has the size in the middle."""
    for size in sizes:
        is_plotted = size == sizes[len(sizes) // 2]
        yield Run(size, cores=CURVE_CORES if is_plotted else (CORES,))
        yield Run(size, PROCESSES, (CORES,))
        if is_plotted:
            yield Run(size._replace(rounds=1), CURVE_PROCESSES, CURVE_CORES)


@click.command()
@click.option("--repeats", type=click.IntRange(1), default=3, show_default=True, help="Runs of each case, in turn.")
@click.option("--tiny", is_flag=True, help="Only check that the benchmark works. Needs --results.")
@click.option("--results", type=click.Path(path_type=Path), help="Write to this folder, and leave the page alone.")
def main(repeats: int, tiny: bool, results: Path | None) -> None:
    """Measure how rounds scale with cores, and write docs/measurements/benchmarks.md.

    It takes about ten minutes, and needs two idle cores, root and cgroup version 1.
    """
    if tiny and results is None:
        raise click.UsageError("--tiny needs --results, because its figures must not reach the page")
    measured = []
    runs = list(_runs(TINY_SIZES if tiny else SIZES)) * repeats
    for number, run in enumerate(runs, 1):
        case = {"learners": run.size.learners, "parameters": run.size.parameters, "processes": run.processes}
        click.echo(f"run {number} of {len(runs)}: {case}", err=True)
        try:
            measured.append(case | measure(run))
        except BenchError as error:
            raise click.ClickException(str(error)) from error

    settings = {"speed": SPEED, "cores": CORES, "processes": PROCESSES, "curve_processes": CURVE_PROCESSES}
    result = {"machine": machine(), **settings, "repeats": repeats, "runs": measured}
    Record.today("python -m benchmarks.experiments.scaling", result).write(results or RESULTS, SCALING)
    click.echo(scaling.table(result))
    if results is None:
        page.write(RESULTS, PAGE)


if __name__ == "__main__":
    main(prog_name="python -m benchmarks.experiments.scaling")
