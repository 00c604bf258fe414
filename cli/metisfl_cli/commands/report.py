"""`metisfl report`."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from metisfl_cli.options import cluster_options, connected_cluster
from metisfl_cli.run_folders.choice import local_run, target_argument

if TYPE_CHECKING:
    from metisfl_cli.run_folders.local_run import LocalRun


@click.command(short_help="Save the report of a federation.")
@target_argument
@click.option(
    "-o",
    "--output",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False),
    default=Path("report.html"),
    show_default=True,
    help="File to write.",
)
@cluster_options
def report(name: str, output: Path, namespace: str | None, kube_context: str | None) -> None:
    """Save the report of Federation NAME, or of the run in FOLDER, as one HTML file that needs no network.

    The report describes the run's result. A run in a folder must have ended or failed. In a cluster, you get the result
    so far, and need the same permissions as for `metisfl model get`.

    \b
    Example:
      metisfl report digits -n hospital -o digits.html
    """
    from metisfl.host.files import write_text

    run = local_run(name, namespace, kube_context)
    page = _page_of_run(run) if run else _page_of_federation(name, namespace, kube_context)
    try:
        write_text(output, page)
    except OSError as error:
        raise click.ClickException(f"{output} cannot be written: {error.strerror or error}") from error
    click.echo(f"written to {output}")


def _page_of_run(run: LocalRun) -> str:
    if run.is_running or not run.folder.report.exists():
        raise click.ClickException(f"the run in {run} has no report until it ends or fails; see `metisfl status {run}`")
    try:
        return run.folder.report.read_text(encoding="utf-8")
    except (OSError, ValueError) as error:
        raise click.ClickException(f"{run.folder.report} cannot be read: {error}") from error


def _page_of_federation(name: str, namespace: str | None, kube_context: str | None) -> str:
    from metisfl.spec import SpecError

    with connected_cluster(kube_context, namespace) as cluster:
        from metisfl_driver.local.results.report import render
        from metisfl_driver.submission.results import current_record

        try:
            return render(current_record(cluster, name))
        except SpecError as error:
            raise click.ClickException(f"Federation '{name}' is not valid: {error}") from error
