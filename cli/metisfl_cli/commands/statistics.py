"""`metisfl statistics`."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from metisfl_cli.options import cluster_options, connected_cluster

if TYPE_CHECKING:
    from metisfl.api.statistics import StatisticsDocument


@click.command(short_help="Show the statistics of a federation's tables.")
@click.argument("name", metavar="FOLDER|NAME")
@cluster_options
@click.option("as_json", "--json", is_flag=True, help="Print them as JSON.")
def statistics(name: str, namespace: str | None, kube_context: str | None, as_json: bool) -> None:
    """Show the statistics of spec.table over all sites: of the run in FOLDER, or of Federation NAME in a cluster.

    \b
    Examples:
      metisfl statistics runs/tumours
      metisfl statistics tumours -n hospital --json
    """
    from metisfl_driver.display.analyses import FOR_THE_TEAM
    from metisfl_driver.display.statistics import statistics_lines

    names_cluster = namespace is not None or kube_context is not None
    if not names_cluster and ("/" in name or Path(name).is_dir()):
        document = _statistics_of_run(Path(name))
    else:
        with connected_cluster(kube_context, namespace) as cluster:
            from metisfl_driver.cluster.controller import fetch_statistics

            document = fetch_statistics(cluster, name)
    if as_json:
        click.echo(document.model_dump_json(by_alias=True, indent=2))
    else:
        click.echo("\n".join(statistics_lines(document)))
        if document.count_error is None:
            click.echo(f"\n{FOR_THE_TEAM}", err=True)


def _statistics_of_run(folder: Path) -> StatisticsDocument:
    """Read the statistics from a run's summary, and print a warning if they come from a mock run."""
    from metisfl.api.warnings import WarningReason
    from metisfl_driver.local.folder.run_folder import RunFolder
    from metisfl_driver.local.results.record import RunRecord

    summary = RunFolder(folder).summary
    try:
        record = RunRecord.model_validate_json(summary.read_bytes())
    except OSError as error:
        advice = "while a run continues, its web page shows the statistics"
        raise click.ClickException(f"{summary} cannot be read: {error.strerror}; {advice}") from error
    except ValueError as error:
        raise click.ClickException(f"{summary} is not the summary of a run") from error

    if (document := record.statistics) is None:
        raise click.ClickException(
            f"the run in {folder} has no statistics: spec.table is not set, or the run ended before it had them"
        )
    for warning in record.warnings:
        if warning.reason == WarningReason.MOCK_RUN:
            click.echo(f"warning: {warning}", err=True)
    return document
