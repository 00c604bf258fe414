"""`python -m benchmarks.compare`, from the repository's root."""

from __future__ import annotations

import shlex
from pathlib import Path

import click
from rich.console import Console

from benchmarks.compare import plan, results, runner
from benchmarks.compare.children import CompareError, exit_on_sigterm
from benchmarks.compare.environments import CACHE, ROOT

_CONSOLE = Console(stderr=True)
_CHOICES = [*plan.PARTS, *plan.SYSTEMS]


@click.command()
@click.option("--only", multiple=True, type=click.Choice(_CHOICES), help="These parts or systems; may be repeated.")
@click.option(
    "--quick", is_flag=True, help="2 learners × 10k, once: shows that everything runs. Results go to the cache."
)
@click.option("--repetitions", type=click.IntRange(1), default=7, show_default=True, help="Aggregations of each kind.")
@click.option("--rounds", type=click.IntRange(1), default=5, show_default=True, help="Rounds, after one that warms up.")
@click.option("--runs", type=click.IntRange(1), default=3, show_default=True, help="Of the stress test, in turn.")
@click.option(
    "--size",
    "sizes",
    multiple=True,
    type=click.Choice(list(plan.STRESS_SIZES)),
    help="Of the stress test; may be repeated.",
)
@click.option("--output", type=click.Path(path_type=Path, file_okay=False), help="Instead of benchmarks/results.")
def main(
    only: tuple[str, ...],
    quick: bool,
    repetitions: int,
    rounds: int,
    runs: int,
    sizes: tuple[str, ...],
    output: Path | None,
) -> None:
    """Compare this project's controller with MetisFL 1.0, Flower and NVIDIA FLARE, at the same work on this machine.

    The others are installed from PyPI into environments under benchmarks/compare/.cache. Results are written after
    each size to compare-PART.json, which keeps earlier results of what is not measured again. The others run in a
    network namespace with only loopback, which needs `unshare` and `ip`. Nothing else should run meanwhile.
    """
    folder = output or (CACHE / "quick" if quick else ROOT / "benchmarks" / "results")
    systems = [system for system in plan.SYSTEMS if system in only] or list(plan.SYSTEMS)
    parts = [part for part in plan.PARTS if part in only] or list(plan.PARTS)
    command = _command(only, quick, repetitions, rounds, runs, sizes)
    if quick:
        repetitions = rounds = runs = 1
    try:
        comparison = runner.Comparison(systems, command, _tell)
        # MetisFL 1.0 alone takes part in rounds only.
        if "aggregate" in parts and any(setup.system in systems for setup in plan.AGGREGATIONS):
            comparison.aggregate(plan.aggregations(repetitions, quick), results.file_of(folder, "aggregate"))
        if "rules" in parts and any(setup.system in systems for setup in plan.RULES):
            comparison.rules(plan.rules(repetitions, quick), results.file_of(folder, "rules"))
        if "stress" in parts:
            comparison.stress(plan.stress(sizes, rounds, runs, quick), results.file_of(folder, "stress"))
    except CompareError as error:
        raise click.ClickException(str(error)) from error


def _command(
    only: tuple[str, ...], quick: bool, repetitions: int, rounds: int, runs: int, sizes: tuple[str, ...]
) -> str:
    """How to measure the same again; where the results went is not part of it."""
    words = ["python", "-m", "benchmarks.compare"]
    for choice in only:
        words += ["--only", choice]
    if quick:
        return shlex.join([*words, "--quick"])
    for size in sizes:
        words += ["--size", size]
    return shlex.join([*words, "--repetitions", str(repetitions), "--rounds", str(rounds), "--runs", str(runs)])


def _tell(text: str) -> None:
    _CONSOLE.print(text, highlight=False)


if __name__ == "__main__":
    exit_on_sigterm()
    main(prog_name="python -m benchmarks.compare")
