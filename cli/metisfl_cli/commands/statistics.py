"""`metisfl statistics`."""

import click

from metisfl_cli.options import cluster_options, opened_run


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
    from metisfl.api.warnings import WarningReason
    from metisfl_driver.display.analyses import FOR_THE_TEAM
    from metisfl_driver.display.statistics import statistics_lines
    from metisfl_driver.runs.files import ArchiveRun
    from metisfl_driver.runs.folder import FolderRun

    with opened_run(name, namespace, kube_context, prefer_path=True) as run:
        if isinstance(run, ArchiveRun):
            # An archive does not record whether its run was a mock run, whose statistics must be marked.
            raise click.ClickException(f"{run} is an archive; name the folder of a run, or a Federation")
        document = run.statistics()
        record = run.record() if isinstance(run, FolderRun) else None
    for warning in record.warnings if record else ():
        if warning.reason == WarningReason.MOCK_RUN:
            click.echo(f"warning: {warning}", err=True)
    if as_json:
        click.echo(document.model_dump_json(by_alias=True, indent=2))
    else:
        click.echo("\n".join(statistics_lines(document)))
        if document.count_error is None:
            click.echo(f"\n{FOR_THE_TEAM}", err=True)
