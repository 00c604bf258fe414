"""python -m benchmarks.experiments.simulators.growth: how the cost of a simulated task depends on the population.

Each case is one run of `with_metisfl`. The CPU times of the coordination process and of the workers are those from the
end of the first round to the end of the last. The coordination process does nearly all its work in one thread, so it
can keep as many workers busy as a task takes them longer than it. Linux only.
"""

import json
import sys
import time
from contextlib import suppress
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import click

from benchmarks.compare.children import CompareError, children, exit_on_sigterm
from benchmarks.compare.environments import ROOT
from benchmarks.experiments.simulators.sizes import Sizes
from metisfl_bench.cpu_time import CpuLog
from metisfl_bench.memory import peak_bytes

LIMIT_SECONDS = 600.0

_PROGRAM = f"""
import json, pathlib, sys
from {__package__} import sizes, with_metisfl
pathlib.Path(sys.argv[1]).write_text(json.dumps(with_metisfl.simulate(sizes.Sizes.given())))
"""


class Cost(NamedTuple):
    """The CPU seconds for one task, the seconds of a mean round and of the whole command, and the sum of all
    processes' peak memory."""

    coordinator: float
    worker: float
    round: float
    command: float
    memory_bytes: int


def descendants(pid: int) -> list[int]:
    """Return the processes below one, parents first."""
    found = []
    with suppress(OSError):  # It has just ended.
        for file in Path(f"/proc/{pid}/task").glob("*/children"):
            for child in map(int, file.read_text().split()):
                found += [child, *descendants(child)]
    return found


def running(module: str, below: int) -> list[int]:
    """Return the descendants of a process that run a module of the simulation."""
    found = []
    for pid in descendants(below):
        with suppress(OSError):
            if f"metisfl_simulation.{module}".encode() in Path(f"/proc/{pid}/cmdline").read_bytes():
                found.append(pid)
    return found


def measure(sizes: Sizes) -> Cost:
    """Run one simulation. Raises CompareError."""
    with TemporaryDirectory() as folder:
        result = Path(folder, "ends.json")
        with children(Path(folder), {"PYTHONPATH": str(ROOT), **sizes.variables(result)}) as started:
            began = time.monotonic()
            deadline = began + LIMIT_SECONDS
            process = started.start(sys.executable, "-c", _PROGRAM, str(result))
            started.require(lambda: len(running("workers", process.pid)) == sizes.workers, deadline, "the workers")
            coordinator = running("coordination", process.pid)[:1]
            workers = running("workers", process.pid)
            peaks = {}

            def has_ended() -> bool:
                for pid in (process.pid, *coordinator, *workers):
                    with suppress(OSError):
                        peaks[pid] = peak_bytes(pid)
                return process.poll() == 0

            with CpuLog([*coordinator, *workers]) as cpu:
                started.require(has_ended, deadline, "the end of the simulation")
            command_seconds = time.monotonic() - began
        first_end, *_, last_end = json.loads(result.read_text())

    rounds = sizes.rounds - 1
    tasks = rounds * sizes.per_round
    return Cost(
        coordinator=cpu.between(coordinator, first_end, last_end) / tasks,
        worker=cpu.between(workers, first_end, last_end) / tasks,
        round=(last_end - first_end) / rounds,
        command=command_seconds,
        memory_bytes=sum(peaks.values()),
    )


@click.command()
@click.option("--clients", multiple=True, default=(1000, 100_000, 1_000_000), show_default=True)
@click.option("--per-round", multiple=True, default=(50, 500), show_default=True)
@click.option("--tasks", default=1500, show_default=True, help="The tasks that are measured, after the first round.")
@click.option("--workers", default=2, show_default=True)
def main(clients: tuple[int, ...], per_round: tuple[int, ...], tasks: int, workers: int) -> None:
    """Train the perceptron with each number of clients and of participants, and print a Markdown table."""
    exit_on_sigterm()
    click.echo(
        "| clients | in a round | a round | a worker's CPU time for a task | the coordinator's "
        "| workers that it can keep busy | whole command | memory |"
    )
    click.echo("|--:" * 8 + "|")
    for population, participants in product(clients, per_round):
        rounds = 1 + max(1, tasks // participants)
        try:
            cost = measure(Sizes(population, participants, rounds, workers, parameters=0))
        except CompareError as error:
            raise click.ClickException(f"{population:,} clients, {participants} in a round: {error}") from error
        click.echo(
            f"| {population:,} | {participants} | {cost.round:.2f} s | {1000 * cost.worker:.1f} ms "
            f"| {1000 * cost.coordinator:.2f} ms | {cost.worker / cost.coordinator:.0f} | {cost.command:.1f} s "
            f"| {cost.memory_bytes / 2**20:.0f} MiB |"
        )


if __name__ == "__main__":
    main()
