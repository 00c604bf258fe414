"""`metisfl results`."""

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

import click

from metisfl_cli.options import cluster_options, opened_run, show_faults

if TYPE_CHECKING:
    from metisfl.api.analyses import AnalysesDocument
    from metisfl_reports.publication import Publication


@click.command(short_help="Show or save the results of a federation's analyses.")
@click.argument("name", metavar="FOLDER|FILE|NAME")
@click.option(
    "-o",
    "--output",
    metavar="FOLDER",
    type=click.Path(path_type=Path, file_okay=False),
    help="Also write each table as CSV, and boosted trees as XGBoost's JSON, to this folder.",
)
@click.option(
    "--publication",
    is_flag=True,
    help="Round the results, statistics and validation, and write them with their figures to --output. "
    "Default: the folder publication, in the run's folder or the current one.",
)
@cluster_options
@click.option("as_json", "--json", is_flag=True, help="Print the results as JSON, as in results.json.")
def results(
    name: str, output: Path | None, publication: bool, namespace: str | None, kube_context: str | None, as_json: bool
) -> None:
    """Show the results of spec.analyses: of the run in FOLDER, in FILE, or of Federation NAME in a cluster.

    FILE is an archive of `metisfl export`, or a results.json. Analyses that have no result yet are named on standard
    error.

    \b
    Examples:
      metisfl results runs/trial
      metisfl results trial.tar -o tables
      metisfl results runs/trial --publication
      metisfl results trial -n hospital --json
    """
    from metisfl.display.formatting import printable
    from metisfl_driver.display.analyses import FOR_THE_TEAM
    from metisfl_driver.runs.folder import FolderRun
    from metisfl_reports.publication import NoPublicationError
    from metisfl_reports.result_files.tables import write_files

    with opened_run(name, namespace, kube_context, prefer_path=True) as run:
        document, expected = run.analyses()
        show_faults(run.faults())
        try:
            rounded = run.publication() if publication else None
        except NoPublicationError as error:
            raise click.ClickException(f"{name} has no publication: {error}") from error
    if missing := [analysis for analysis in expected if analysis not in document.root]:
        click.echo(printable(f"warning: these analyses have no result: {', '.join(missing)}"), err=True)
    if not document.root and rounded is None:
        explanation = "" if expected else ": spec.analyses is not set"
        raise click.ClickException(f"{name} has no results{explanation}")

    if rounded is not None:
        parent = Path(name) if isinstance(run, FolderRun) else Path()
        _publish(rounded, output or parent / "publication", as_json=as_json)
        return
    _show(document, as_json=as_json)
    if not as_json and not any(getattr(result, "for_publication", False) for result in document.root.values()):
        click.echo(f"\n{FOR_THE_TEAM}", err=True)
    if output is not None:
        _write_and_report(lambda: write_files(document.root, output), output)


def _show(document: AnalysesDocument, *, as_json: bool) -> None:
    from metisfl_driver.display.analyses import analyses_lines

    click.echo(document.to_json(indent=2) if as_json else "\n".join(analyses_lines(document.root)).rstrip())


def _publish(publication: Publication, folder: Path, *, as_json: bool) -> None:
    """Write the rounded results to `folder`, and print them."""
    from metisfl.display.formatting import printable
    from metisfl_driver.display.analyses import view_lines
    from metisfl_driver.local.results.publication import check_folder, write_publication
    from metisfl_reports.validation.view import validation_views

    def write() -> list[Path]:
        check_folder(publication, folder)
        return write_publication(publication, folder)

    _write_and_report(write, folder)
    _show(publication.analyses, as_json=as_json)
    for name, view in validation_views(() if as_json else publication.validations).items():
        click.echo("\n".join(view_lines(name, view)))
    for note in (*publication.similar_rows, *publication.checks, *publication.notes, publication.review):
        click.echo(printable(note), err=True)


def _write_and_report(write: Callable[[], list[Path]], folder: Path) -> None:
    """Call `write`, and print the names of the files that it returns. Its errors become click.ClickException."""
    try:
        files = write()
    except OSError as error:
        raise click.ClickException(f"{folder} cannot be written: {error.strerror or error}") from error
    except ValueError as error:
        raise click.ClickException(f"the results cannot be written: {error}") from error
    click.echo(f"written to {folder}: {', '.join(file.name for file in files)}", err=True)
