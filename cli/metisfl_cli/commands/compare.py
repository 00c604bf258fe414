"""`metisfl compare`."""

import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING

import click

from metisfl_cli.extras import require

if TYPE_CHECKING:
    from metisfl_driver.local.results.record import RunRecord

_FILE = click.Path(path_type=Path, dir_okay=False)


@click.command(short_help="Compare runs: their settings, results and curves.")
@click.argument("runs", metavar="RUN...", nargs=-1, required=True, type=click.Path(path_type=Path))
@click.option("-o", "--output", type=_FILE, default="comparison.html", show_default=True, help="Web page to write.")
@click.option("tables", "--table", type=_FILE, multiple=True, help="Write a .csv, .md or .tex table. Can be repeated.")
@click.option("--figure", type=_FILE, help="Draw the curves to a .svg, .pdf or .png file.")
@click.option("--metric", metavar="NAME", help="The metric of the figure.  [default: the first]")
@click.option(
    "--left-out",
    metavar="DIR",
    type=click.Path(path_type=Path, file_okay=False),
    help="Each RUN has made another site an evaluator: pool the metrics at these sites, as `metisfl leave-out` does, "
    "and write them to this folder.",
)
@click.option("as_json", "--json", is_flag=True, help="Print the comparison as JSON instead of a table.")
def compare(
    runs: tuple[Path, ...],
    output: Path,
    tables: list[Path],
    figure: Path | None,
    metric: str | None,
    left_out: Path | None,
    as_json: bool,
) -> None:
    """Print the fields of spec in which runs differ, and their results. Also write a web page with their curves over
    rounds, time and traffic.

    Each RUN is an output folder of `metisfl run` or `metisfl simulate`. Runs that differ only in their seeds share a
    column and a curve, with their mean and standard deviation. A single RUN can also be the folder of a sweep.

    \b
    Examples:
      metisfl compare fedavg scaffold
      metisfl compare metisfl-runs/* -o all.html
      metisfl compare metisfl-runs/digits-sweep --table table.tex --figure loss.svg --metric loss
    """
    from metisfl.host.files import write_text
    from metisfl_driver.local.folder.run_folder import RunFolder, RunFolderError
    from metisfl_driver.local.results import comparison, rows
    from metisfl_driver.local.results.record import SummaryError, read_record
    from metisfl_reports.page import comparison_page
    from metisfl_reports.result_files.comparison import FIGURE_FORMATS, TABLE_FORMATS, write_figure, write_table
    from metisfl_simulation.sweeps.folder import MANIFEST, Manifest

    if any(file.suffix.lower() not in TABLE_FORMATS for file in tables):
        raise click.UsageError(f"the file of --table must end with one of {', '.join(TABLE_FORMATS)}")
    if figure is not None:
        require("plots", "matplotlib")
        if figure.suffix.lower() not in FIGURE_FORMATS:
            raise click.UsageError(f"the file of --figure must end with one of {', '.join(FIGURE_FORMATS)}")

    folders = [_folder_of(run) for run in runs]
    swept = []
    try:
        if len(folders) == 1 and (folders[0] / MANIFEST).exists():
            swept = Manifest.read(folders[0]).results(folders[0])
            folders = [folders[0] / run.name for run in swept if run.record] or folders
        records = [read_record(RunFolder(folder).summary) for folder in folders]
    except (SummaryError, RunFolderError) as error:
        raise click.UsageError(str(error)) from error
    names = comparison.run_names(folders)
    if left_out is not None:
        if as_json or tables or figure:
            raise click.UsageError("--left-out writes its own table and figures; remove --json, --table and --figure")
        click.echo("\n".join(_left_out_lines(dict(zip(names, records, strict=True)), left_out)))
        return
    compared = comparison.compare(names, records)
    table = rows.table_of(swept or rows.labelled(compared, dict(zip(names, records, strict=True))))
    if figure is not None and not any(metric in (None, name) for name in table.curve_names):
        raise click.UsageError(f"there is no such curve; complete runs have: {', '.join(table.curve_names) or 'none'}")

    if as_json:
        click.echo(compared.model_dump_json())
    elif swept:
        click.echo("\n".join(rows.table_lines(table)))
    else:
        width = shutil.get_terminal_size(fallback=(100, 24)).columns
        click.echo("\n".join(comparison.comparison_lines(compared, width)))
    written = output
    try:
        write_text(output, comparison_page(compared))
        for written in tables:
            write_table(table, written)
        if figure is not None:
            write_figure(table, written := figure, metric)
    except OSError as error:
        raise click.ClickException(f"{written} cannot be written: {error.strerror or error}") from error
    click.echo(f"\ncurves: {output}", err=as_json)


def _left_out_lines(records: Mapping[str, RunRecord], folder: Path) -> list[str]:
    from metisfl_driver.local.results.left_out import left_out_sites, write_left_out

    try:
        return write_left_out(left_out_sites(records), folder)
    except ValueError as error:
        raise click.UsageError(str(error)) from error
    except OSError as error:
        raise click.ClickException(f"{folder} cannot be written: {error.strerror or error}") from error


def _folder_of(run: Path) -> Path:
    """Return the folder of a run, which users may also name by its summary."""
    from metisfl_driver.local.folder.run_folder import RunFolder

    return run.parent if run.name == RunFolder(run).summary.name else run
