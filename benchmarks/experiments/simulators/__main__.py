"""python -m benchmarks.experiments.simulators [--flower PYTHON] [--pfl PYTHON]"""

import json
import sys
import time
from dataclasses import asdict
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory
from typing import NamedTuple

import click

from benchmarks.compare.children import CompareError, children, exit_on_sigterm
from benchmarks.compare.environments import ROOT, torchrun
from benchmarks.compare.isolation import in_namespace, offline_settings
from benchmarks.experiments.simulators.sizes import Sizes
from benchmarks.suite.plan import MANY_CLIENTS
from benchmarks.suite.records import Record
from metisfl_bench.machine import machine

LIMIT_SECONDS = 600.0


class Times(NamedTuple):
    """The seconds of a median round, and of the whole command."""

    round: float
    command: float


def measure(python: str, module: str, sizes: Sizes) -> Times:
    """The median round of one run. Raises CompareError."""
    with TemporaryDirectory() as folder, offline_settings() as offline:
        result = Path(folder, "rounds.json")
        launcher = torchrun(sizes.workers) if module == "with_pfl" else []
        command = [python, *launcher, "-m", f"{__package__}.{module}"]
        environment = {"PYTHONPATH": str(ROOT), "OMP_NUM_THREADS": "1", **sizes.variables(result)}
        if module in ("with_flower", "with_pfl"):
            command = in_namespace(*command)
            environment |= offline
        with children(Path(folder), environment) as started:
            began = time.monotonic()
            process = started.start(*command)
            if not started.until(lambda: process.poll() == 0, began + LIMIT_SECONDS):
                click.echo(Path(folder, "0.log").read_text(errors="replace")[-3000:], err=True)
                raise CompareError(f"not done after {LIMIT_SECONDS:g} s")
            return Times(median(json.loads(result.read_text())), time.monotonic() - began)


def _record(sizes: Sizes, runs: int, found: dict[str, list[Times]]) -> Record:
    seconds = {module.removeprefix("with_"): [each.round for each in times] for module, times in found.items()}
    result = {"machine": machine(), **asdict(sizes), "runs": runs, "round_seconds": seconds}
    return Record.today(f"python -m {__package__}", result)


@click.command()
@click.option("--flower", metavar="PYTHON", help="An interpreter that has flwr[simulation] and torch.")
@click.option("--pfl", metavar="PYTHON", help="An interpreter that has pfl and torch.")
@click.option("--clients", default=1000, show_default=True)
@click.option("--per-round", default=50, show_default=True)
@click.option("--rounds", default=8, show_default=True, type=click.IntRange(2), help="The first one is not counted.")
@click.option("--workers", default=2, show_default=True, help="The processes that train, in each simulator.")
@click.option("--parameters", default=0, help="Use a model of this size that is hardly trained. Not for pfl-research.")
@click.option("--runs", default=3, show_default=True, help="Of each simulator, in turn. The median is shown.")
@click.option("--output", type=click.Path(path_type=Path, file_okay=False), help="Record the times in this folder.")
def main(flower: str | None, pfl: str | None, runs: int, output: Path | None, **options: int) -> None:
    """Train the same perceptron with each simulator, and without one."""
    exit_on_sigterm()
    sizes = Sizes(**options)
    if pfl and sizes.parameters:
        raise click.UsageError("--parameters cannot be used with --pfl")
    systems = {"alone": sys.executable, "with_metisfl": sys.executable, "with_flower": flower, "with_pfl": pfl}
    found: dict[str, list[Times]] = {module: [] for module, python in systems.items() if python}
    for run in range(1, runs + 1):
        for module, times in found.items():
            try:
                times.append(measure(str(systems[module]), module, sizes))
            except CompareError as error:
                raise click.ClickException(f"{module}: {error}") from error
            click.echo(f"run {run} of {runs}, {module}: {times[-1].round:.3f} s for a round", err=True)
    if output:
        _record(sizes, runs, found).write(output, MANY_CLIENTS)
    medians = {module: Times(*map(median, zip(*times, strict=True))) for module, times in found.items()}
    training = medians.pop("alone").round
    ours = medians["with_metisfl"].round
    click.echo(f"training alone: {1000 * training / sizes.per_round:.1f} ms for each task")
    for module, (seconds, command) in medians.items():
        beyond = 1000 * (seconds * sizes.workers - training) / sizes.per_round
        click.echo(
            f"{module.removeprefix('with_')}: round {seconds:.3f} s ({seconds / ours:.2f} times MetisFL's), "
            f"{beyond:.1f} ms of a core for each task beyond training, whole command {command:.1f} s"
        )


if __name__ == "__main__":
    main()
