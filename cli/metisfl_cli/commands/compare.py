"""`metisfl compare`."""

from __future__ import annotations

import shutil
from pathlib import Path

import click


@click.command(short_help="Compare runs: their settings, results and curves.")
@click.argument("runs", metavar="RUN...", nargs=-1, required=True, type=click.Path(path_type=Path))
@click.option(
    "-o",
    "--output",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False),
    default=Path("comparison.html"),
    show_default=True,
    help="Web page to write.",
)
@click.option("as_json", "--json", is_flag=True, help="Print the comparison as JSON instead of a table.")
def compare(runs: tuple[Path, ...], output: Path, as_json: bool) -> None:
    """Print the fields of spec in which runs differ, and their results. Also write a web page with their curves over
    rounds, time and traffic.

    Each RUN is an output folder of `metisfl run` or `metisfl simulate`. Runs that differ only in their seeds share a
    column and a curve, with their mean and standard deviation.

    \b
    Examples:
      metisfl compare fedavg scaffold
      metisfl compare metisfl-runs/* -o all.html
    """
    from metisfl.host.files import write_text
    from metisfl_driver.local.folder.run_folder import RunFolder
    from metisfl_driver.local.results import comparison
    from metisfl_driver.local.results.record import SummaryError, read_record
    from metisfl_reports.page import comparison_page

    folders = [_folder_of(run) for run in runs]
    try:
        records = [read_record(RunFolder(folder).summary) for folder in folders]
    except SummaryError as error:
        raise click.UsageError(str(error)) from error
    compared = comparison.compare(comparison.run_names(folders), records)
    if as_json:
        click.echo(compared.model_dump_json())
    else:
        width = shutil.get_terminal_size(fallback=(100, 24)).columns
        click.echo("\n".join(comparison.comparison_lines(compared, width)))
    try:
        write_text(output, comparison_page(compared))
    except OSError as error:
        raise click.ClickException(f"{output} cannot be written: {error.strerror or error}") from error
    click.echo(f"\ncurves: {output}", err=as_json)


def _folder_of(run: Path) -> Path:
    """Return the folder of a run, which users may also name by its summary."""
    from metisfl_driver.local.folder.run_folder import RunFolder

    return run.parent if run.name == RunFolder(run).summary.name else run
