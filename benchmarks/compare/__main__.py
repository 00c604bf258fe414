"""`python -m benchmarks.compare`, from the repository's root."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from pathlib import Path

import click
from rich.console import Console

from benchmarks.compare import plan, results, runner
from benchmarks.compare.children import CompareError, exit_on_sigterm
from benchmarks.compare.environments import CACHE, ROOT
from metisfl_bench.layouts import LAYOUTS

_CONSOLE = Console(stderr=True)
_CHOICES = [*plan.PARTS, *plan.SYSTEMS]


@click.command()
@click.option("--only", multiple=True, type=click.Choice(_CHOICES), help="These parts or systems; may be repeated.")
@click.option(
    "--quick", is_flag=True, help="2 learners × 10k, once: shows that everything runs. Results go to the cache."
)
@click.option("--repetitions", type=click.IntRange(1), default=5, show_default=True, help="Aggregations of each kind.")
@click.option(
    "--layout",
    "layouts",
    multiple=True,
    type=click.Choice(list(LAYOUTS)),
    default=["housing"],
    show_default=True,
    help="Of the averaged models; may be repeated.",
)
@click.option("--rounds", type=click.IntRange(1), help="Timed rounds of a run.  [default: 3; 1 from 50x10M on]")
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
    layouts: tuple[str, ...],
    rounds: int | None,
    runs: int,
    sizes: tuple[str, ...],
    output: Path | None,
) -> None:
    """Compare this project's controller with MetisFL 1.0, Flower and NVIDIA FLARE, at the same work on this machine.

    Flower and FLARE only take the stress test if --only names them.

    The others are installed from PyPI into environments under benchmarks/compare/.cache. Results are written after
    each size to compare-PART.json, which keeps earlier results of what is not measured again. The others run in a
    network namespace with only loopback, which needs `unshare` and `ip`. Nothing else should run meanwhile.
    """
    folder = output or (CACHE / "quick" if quick else ROOT / "benchmarks" / "results")
    named = [system for system in plan.SYSTEMS if system in only]
    parts = [part for part in plan.PARTS if part in only] or list(plan.PARTS)
    command = _command(only, quick, repetitions, layouts, rounds, runs, sizes)
    if quick:
        repetitions = rounds = runs = 1
    try:
        if "aggregate" in parts and (systems := _among(plan.AGGREGATIONS, named)):
            works = plan.aggregations(layouts, repetitions, quick)
            runner.Comparison(systems, command, _tell).aggregate(works, results.file_of(folder, "aggregate"))
        if "rules" in parts and (systems := _among(plan.RULES, named)):
            works = plan.rules(repetitions, quick)
            runner.Comparison(systems, command, _tell).rules(works, results.file_of(folder, "rules"))
        if "stress" in parts:
            works = plan.stress(sizes, rounds, runs, quick)
            systems = named or list(plan.STRESS_SYSTEMS)
            runner.Comparison(systems, command, _tell).stress(works, results.file_of(folder, "stress"))
    except CompareError as error:
        raise click.ClickException(str(error)) from error


def _among(setups: Sequence[plan.Setup], named: Sequence[str]) -> list[str]:
    """The systems of a part that were named, or all of them if no system was."""
    return [setup.system for setup in setups if not named or setup.system in named]


def _command(
    only: tuple[str, ...],
    quick: bool,
    repetitions: int,
    layouts: tuple[str, ...],
    rounds: int | None,
    runs: int,
    sizes: tuple[str, ...],
) -> str:
    """How to measure the same again; where the results went is not part of it."""
    words = ["python", "-m", "benchmarks.compare"]
    for choice in only:
        words += ["--only", choice]
    if quick:
        return shlex.join([*words, "--quick"])
    for layout in layouts:
        words += ["--layout", layout]
    for size in sizes:
        words += ["--size", size]
    if rounds:
        words += ["--rounds", str(rounds)]
    return shlex.join([*words, "--repetitions", str(repetitions), "--runs", str(runs)])


def _tell(text: str) -> None:
    _CONSOLE.print(text, highlight=False)


if __name__ == "__main__":
    exit_on_sigterm()
    main(prog_name="python -m benchmarks.compare")
