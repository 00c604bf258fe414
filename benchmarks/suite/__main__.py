"""`python -m benchmarks.suite`, from the repository's root."""

import fnmatch
import json
import subprocess
import sys
from pathlib import Path

import click

from benchmarks.suite.plan import Measurement, measurements
from benchmarks.suite.records import RESULTS, Record
from metisfl_controller import open_files

METISFL = Path(sys.executable).with_name("metisfl")
SECONDS = 4500.0
"""The time limit of a benchmark. It is longer than the benchmark's own limit, because only that ends it cleanly."""


@click.command()
@click.option("--only", multiple=True, metavar="PATTERN", help="Names that match, such as 'lines-*'; may be repeated.")
@click.option("--list", "listed", is_flag=True, help="Say what there is, and run nothing.")
@click.option("--output", type=click.Path(path_type=Path, file_okay=False), default=RESULTS,
              help="Folder of results.  [default: benchmarks/results]")  # fmt: skip
def main(only: tuple[str, ...], listed: bool, output: Path) -> None:
    """Run the benchmarks of docs/measurements/benchmarks.md and write what each of them printed to a file of its name.

    It takes about ten minutes, and needs root for memory limits and shaped links. Nothing else should run meanwhile.
    """
    chosen = [each for each in measurements() if not only or _matches(each.name, only)]
    if not chosen:
        raise click.BadParameter("no benchmark has such a name; --list tells them", param_hint="--only")
    # One process holds the connections of thousands of learners.
    open_files.raise_limit()
    failed = []
    for measurement in chosen:
        click.echo(f"{measurement.name:32} {measurement.command}")
        if not listed and not _measure(measurement, output):
            failed.append(measurement.name)
    if failed:
        raise click.ClickException(f"{len(failed)} of {len(chosen)} failed: {', '.join(failed)}")


def _matches(name: str, patterns: tuple[str, ...]) -> bool:
    return any(fnmatch.fnmatch(name, pattern) for pattern in patterns)


def _measure(measurement: Measurement, folder: Path) -> bool:
    command = [str(METISFL), "bench", *measurement.arguments, "--json"]
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=SECONDS, check=False)
    except subprocess.TimeoutExpired:
        return _failed(measurement, folder, f"not done after {SECONDS:g} s")
    if done.returncode != 0:
        # The error may name this machine's paths, so it is only printed, and not stored in the file.
        click.echo(done.stderr, err=True)
        return _failed(measurement, folder, f"exit status {done.returncode}")
    result = json.loads(done.stdout.splitlines()[-1])
    Record.today(measurement.command, result=result).write(folder, measurement.name)
    return True


def _failed(measurement: Measurement, folder: Path, words: str) -> bool:
    click.echo(f"  failed: {words}", err=True)
    Record.today(measurement.command, failed=words).write(folder, measurement.name)
    return False


if __name__ == "__main__":
    main(prog_name="python -m benchmarks.suite")
