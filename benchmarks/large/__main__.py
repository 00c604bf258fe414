"""`python -m benchmarks.large`, from the repository's root."""

import sys
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import click

from benchmarks.compare.children import CompareError, exit_on_sigterm
from benchmarks.large.cases import CASES, NVFLARE, OTHER, OWN, PLAIN, Case, record_name
from benchmarks.large.measuring import measure
from benchmarks.large.systems import Metisfl, Nvflare, Plain, System
from benchmarks.report import large
from benchmarks.suite.records import RESULTS, Record
from metisfl_bench.machine import machine
from metisfl_bench.processes import BenchError

PROGRAM = "python -m benchmarks.large"


@click.command()
@click.option("--case", "names", multiple=True, type=click.Choice(list(CASES)), help="May be repeated.  [default: all]")
@click.option("--millions", type=click.IntRange(1), help="Millions of parameters, instead of each case's own size.")
@click.option("--rounds", type=click.IntRange(2), help="Rounds of a run, instead of each case's own number.")
@click.option("--repeats", type=click.IntRange(1), default=3, show_default=True, help="Runs of each system and case.")
@click.option(
    "--other",
    type=click.Path(path_type=Path, exists=True, dir_okay=False, executable=True),
    help="The `metisfl` command of another installation with PyTorch, such as an earlier release.",
)
@click.option(
    "--output", type=click.Path(path_type=Path, file_okay=False), default=RESULTS, help="[default: benchmarks/results]"
)
def main(
    names: Sequence[str], millions: int | None, rounds: int | None, repeats: int, other: Path | None, output: Path
) -> None:
    """Train a large model with `metisfl run`, in turn with another system.

    \b
    plain, double           against a plain program with sockets and a synced file
    sites, masks, bfloat16  against --other, or alone without that option
    nvflare                 against NVIDIA FLARE's deployment
    limited                 alone, with a memory limit for the controller; needs root

    Each case replaces its file of results after each turn. FLARE is installed from PyPI into benchmarks/compare/.cache,
    and runs in a network namespace with only loopback. The cases need 24 GiB of memory and 30 GB in the temporary
    folder, which must be on a disk. Nothing else should run meanwhile.
    """
    problems = []
    for name in names or CASES:
        planned = CASES[name].job
        job = replace(planned, millions=millions or planned.millions, rounds=rounds or planned.rounds)
        case = replace(CASES[name], job=job)
        try:
            _run_in_turn(name, case, _systems_of(case, other), repeats, output)
        except (CompareError, BenchError) as error:
            click.echo(f"  failed: {error}")
            problems.append(f"{name} failed: {error}")
    click.echo(large.table(output))
    if problems:
        raise click.ClickException("\n".join(problems))


def _systems_of(case: Case, other: Path | None) -> dict[str, System]:
    systems: dict[str, System] = {OWN: Metisfl(Path(sys.executable).with_name("metisfl"))}
    if case.rival == PLAIN:
        systems[PLAIN] = Plain()
    elif case.rival == NVFLARE:
        systems[NVFLARE] = Nvflare.installed()
    elif case.rival == OTHER and other:
        systems[OTHER] = Metisfl(other.absolute())
    return systems


def _run_in_turn(name: str, case: Case, systems: Mapping[str, System], repeats: int, output: Path) -> None:
    job = case.job
    command = f"{PROGRAM} --case {name} --millions {job.millions} --rounds {job.rounds}"
    runs: dict[str, list[dict[str, Any]]] = {key: [] for key in systems}
    titles = {key: system.title() for key, system in systems.items() if key != OWN}
    result = {"sites": job.sites, "parameters": job.parameters, "titles": titles, "runs": runs, "machine": machine()}
    for repeat in range(1, repeats + 1):
        click.echo(f"{name}, run {repeat} of {repeats}")
        for key, system in systems.items():
            run = measure(system, case)
            runs[key].append(run._asdict())
            click.echo(f"  {key}: " + ", ".join(f"{seconds:.2f} s" for seconds in run.each_round_seconds))
        Record.today(command, result).write(output, record_name(name))


if __name__ == "__main__":
    exit_on_sigterm()
    main(prog_name=PROGRAM)
