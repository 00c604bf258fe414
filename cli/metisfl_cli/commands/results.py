"""`metisfl results`."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

import click

from metisfl_cli.options import cluster_options, connected_cluster

if TYPE_CHECKING:
    from metisfl.api.analyses import AnalysesDocument
    from metisfl.api.statistics import StatisticsDocument
    from metisfl_driver.local.results.record import RunRecord


class _Results(NamedTuple):
    """The results that exist so far. `expected` has the names of all analyses, including those without a result."""

    document: AnalysesDocument
    expected: list[str]
    statistics: StatisticsDocument | None = None
    record: RunRecord | None = None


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
    help="Round the results and statistics, and write them with a page of figures to --output. "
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
    from metisfl_reports.result_files.tables import write_files

    path = Path(name)
    publication_folder = Path("publication")
    names_cluster = namespace is not None or kube_context is not None
    if names_cluster or not _looks_like_path(name):
        available = _results_of_federation(name, namespace, kube_context, with_statistics=publication)
    elif path.is_dir():
        available = _results_of_run(path)
        publication_folder = path / "publication"
    else:
        available = _results_of_file(path, with_statistics=publication)

    document = available.document
    missing = [analysis for analysis in available.expected if analysis not in document.root]
    if missing:
        click.echo(printable(f"warning: these analyses have no result: {', '.join(missing)}"), err=True)
    has_results = document.root or (publication and available.statistics)
    if not has_results:
        explanation = "" if available.expected else ": spec.analyses is not set"
        raise click.ClickException(f"{name} has no results{explanation}")

    if publication:
        _publish(available, output or publication_folder, as_json=as_json)
        return
    _show(document, as_json=as_json)
    if not as_json and not any(getattr(result, "for_publication", False) for result in document.root.values()):
        click.echo(f"\n{FOR_THE_TEAM}", err=True)
    if output is not None:
        _write_and_report(lambda: write_files(document.root, output), output)


def _looks_like_path(name: str) -> bool:
    return "/" in name or bool(Path(name).suffix) or Path(name).exists()


def _show(document: AnalysesDocument, *, as_json: bool) -> None:
    from metisfl_driver.display.analyses import analyses_lines

    click.echo(document.to_json(indent=2) if as_json else "\n".join(analyses_lines(document.root)).rstrip())


def _publish(found: _Results, folder: Path, *, as_json: bool) -> None:
    """Round the results for publication, write them to `folder`, and print them."""
    from metisfl.display.formatting import printable
    from metisfl_driver.local.results.publication import check_folder, publication_of_run, write_publication
    from metisfl_reports.publication import publication_of

    if found.record is None:
        publication = publication_of(found.document, found.statistics, found.expected)
    else:
        publication = publication_of_run(found.record)

    def write() -> list[Path]:
        check_folder(publication, folder)
        return write_publication(publication, folder)

    _write_and_report(write, folder)
    _show(publication.analyses, as_json=as_json)
    for note in (*publication.similar_rows, *publication.checks, *publication.notes, publication.review):
        click.echo(printable(note), err=True)


def _results_of_federation(
    name: str, namespace: str | None, kube_context: str | None, *, with_statistics: bool
) -> _Results:
    """Fetch the results from a Federation's controller.

    With `with_statistics`, a federation without analyses returns its statistics instead.
    """
    from metisfl.api.analyses import AnalysesDocument

    with connected_cluster(kube_context, namespace) as cluster:
        from metisfl_driver.cluster.controller import analyses, statistics
        from metisfl_driver.cluster.waking import with_controller

        expected = [entry["name"] for entry in with_controller(cluster, name)["spec"].get("analyses", ())]
        if expected:
            return _Results(analyses(cluster, name), expected)
        return _Results(AnalysesDocument({}), [], statistics(cluster, name) if with_statistics else None)


def _results_of_run(folder: Path) -> _Results:
    """Read the results from a run's summary, or from its results file if it has no summary."""
    from metisfl.api.analyses import AnalysesDocument
    from metisfl_driver.local.folder.run_folder import RunFolder
    from metisfl_driver.local.results.record import SummaryError, read_record

    run = RunFolder(folder)
    if run.results.exists() and not run.summary.exists():
        return _results_of_file(run.results)
    try:
        record = read_record(run.summary)
    except SummaryError as error:
        raise click.ClickException(f"{error}; while a run continues, its web page shows the results") from error
    expected = [entry.name for entry in record.federation.spec.analyses or ()]
    return _Results(record.analyses or AnalysesDocument({}), expected, record.statistics, record)


def _results_of_file(file: Path, *, with_statistics: bool = False) -> _Results:
    """Read the results from a JSON file or an archive. Only an archive can also provide statistics."""
    from codecs import BOM_UTF8

    from metisfl.api.analyses import AnalysesDocument
    from metisfl.archive import ArchiveError
    from metisfl.archive.reading import read_results, read_statistics

    try:
        if file.suffix.lower() == ".json":
            return _Results(AnalysesDocument.model_validate_json(file.read_bytes().removeprefix(BOM_UTF8)), [])
        document, expected = read_results(file)
        return _Results(document, expected, read_statistics(file) if with_statistics else None)
    except OSError as error:
        raise click.ClickException(f"{file} cannot be read: {error.strerror or error}") from error
    except ArchiveError as error:
        raise click.ClickException(f"{file} is not a usable archive: {error}") from error
    except ValueError as error:
        raise click.ClickException(f"{file} is damaged, or has no results of this or an earlier release") from error


def _write_and_report(write: Callable[[], list[Path]], folder: Path) -> None:
    """Call `write`, and print the names of the files that it returns. Its errors become click.ClickException."""
    try:
        files = write()
    except OSError as error:
        raise click.ClickException(f"{folder} cannot be written: {error.strerror or error}") from error
    except ValueError as error:
        raise click.ClickException(f"the results cannot be written: {error}") from error
    click.echo(f"written to {folder}: {', '.join(file.name for file in files)}", err=True)
