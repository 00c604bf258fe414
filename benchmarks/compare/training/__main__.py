"""`python -m benchmarks.compare.training`, from the repository's root."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

import click

from benchmarks.compare.children import CompareError, exit_on_sigterm
from benchmarks.compare.output import tell
from benchmarks.compare.training import records, reference
from benchmarks.compare.training.cases import PLAN, SYSTEMS, Case, planned
from benchmarks.compare.training.measuring import measure
from benchmarks.compare.training.systems import System, installed
from benchmarks.suite.records import RESULTS, current_commit

_CASE_NAMES = ", ".join(case.name for case in PLAN)


def _parse_cases(context: click.Context, option: click.Parameter, names: Sequence[str]) -> list[Case]:
    try:
        return [Case.parse(name) for name in names]
    except ValueError as error:
        raise click.BadParameter(str(error)) from error


@click.command()
@click.option(
    "--case", "cases", multiple=True, callback=_parse_cases, metavar="LEARNERSxMODEL", help=f"[default: {_CASE_NAMES}]"
)
@click.option(
    "--system",
    "names",
    multiple=True,
    type=click.Choice(list(SYSTEMS)),
    help="[default: those on the page of benchmarks; all for other cases]",
)
@click.option("--repeats", type=click.IntRange(1), default=3, show_default=True, help="Runs of each system and case.")
@click.option(
    "--output", type=click.Path(path_type=Path, file_okay=False), default=RESULTS, help="[default: benchmarks/results]"
)
def main(cases: Sequence[Case], names: Sequence[str], repeats: int, output: Path) -> None:
    """Train the same model with the simulator and the deployment of each system, one after the other.

    --case and --system can be repeated. Each run is appended to compare-training.jsonl at once, so the benchmark can
    be run in parts, and a slow system can be left out of a case. All systems of a case are timed in the same rounds.
    For each case and system, the report shows the median of the runs of the latest commit. It only shows runs from the
    machine of the latest run.

    The other systems are installed from PyPI into environments under benchmarks/compare/.cache. They run in a network
    namespace with only loopback, which needs `unshare` and `ip`. Flower's deployments also need `openssl`. Nothing
    else should run meanwhile.
    """
    try:
        plan = {
            case: {name: installed(name, tell) for name in chosen} for case, chosen in planned(cases, names).items()
        }
    except CompareError as error:
        raise click.ClickException(str(error)) from error

    commit = current_commit()
    problems = []
    for case, systems in plan.items():
        for repeat in range(1, repeats + 1):
            click.echo(f"{case.name}, run {repeat} of {repeats}")
            problems += _run_in_turn(systems, case, commit, output)
        problems += _compare_models(case, output)
    if problems:
        raise click.ClickException("\n".join(problems))


def _run_in_turn(systems: Mapping[str, System], case: Case, commit: str | None, output: Path) -> list[str]:
    """Run each system once. Returns a message for each one that has failed."""
    plain = reference.plain_task_seconds(case.model)
    click.echo(f"  plain loop: {1000 * plain:.1f} ms of CPU time for a task")
    problems = []
    for name, system in systems.items():
        try:
            run = measure(name, system, case, plain, commit)
        except CompareError as error:
            click.echo(f"  {name} failed: {error}")
            problems.append(f"{name} failed at {case.name}: {error}")
            continue
        records.append(output, run)
        click.echo(
            f"  {name}: round {run.round_seconds:.3f} s, CPU time {run.cpu_ratio:.2f} times the plain loop's, "
            f"first round after {run.first_round_seconds:.1f} s, memory {run.memory_bytes / 1e9:.1f} GB"
        )
    return problems


def _compare_models(case: Case, output: Path) -> list[str]:
    """Compare the final models of a case, including those of earlier commands. Returns a message if they differ."""
    differences = records.differences(run for run in records.read(output) if run.case == case)
    if not differences:
        return []
    largest = max(each.fraction for each in differences)
    message = f"{case.name}: the final models differ by up to {largest:.1e} of what the training has changed"
    click.echo(message)
    if all(each.is_rounding for each in differences):
        return []
    return [f"{message}, so the systems did not do the same work"]


if __name__ == "__main__":
    exit_on_sigterm()
    main(prog_name="python -m benchmarks.compare.training")
