"""`metisfl status` and `metisfl describe`: the state of federations, and why one does not run."""

import json
from datetime import UTC, datetime
from typing import TYPE_CHECKING

import click

from metisfl_cli.options import cluster_options, connected_cluster, opened_run, target_argument

if TYPE_CHECKING:
    from metisfl_driver.runs.interface import Run


@click.command(short_help="Show the status of federations.")
@click.argument("name", metavar="[FOLDER|NAME]", required=False)
@cluster_options
@click.option("-A", "--all-namespaces", "everywhere", is_flag=True, help="List Federations in all namespaces.")
@click.option("as_json", "--json", is_flag=True, help="Print the Federation objects as JSON.")
@click.option("--sites", is_flag=True, help="Show each learner's rows, and the model's metrics on its held-out data.")
def status(
    name: str | None, namespace: str | None, kube_context: str | None, everywhere: bool, as_json: bool, sites: bool
) -> None:
    """List the federations in a namespace, or show details of Federation NAME or of the run in FOLDER.

    \b
    Examples:
      metisfl status
      metisfl status ./trained
      metisfl status digits -n lab
      metisfl status digits --sites
    """
    if sites and not name:
        raise click.UsageError("--sites needs the NAME of a Federation")
    if name and everywhere:
        raise click.UsageError("NAME cannot be combined with --all-namespaces: use -n to select its namespace")
    if not name:
        lines = _list_lines(namespace, kube_context, everywhere, as_json)
    else:
        with opened_run(name, namespace, kube_context) as run:
            if sites:
                lines = _site_lines(run, as_json)
            else:
                lines = [json.dumps(run.status_json())] if as_json else run.status_lines()
    click.echo("\n".join(lines))


def _list_lines(namespace: str | None, kube_context: str | None, everywhere: bool, as_json: bool) -> list[str]:
    with connected_cluster(kube_context, namespace) as cluster:
        from metisfl_driver.cluster.federations import federations
        from metisfl_driver.cluster.formatting import table

        resources = federations(cluster, everywhere)
    if as_json:
        return [json.dumps(resources)]
    if not resources:
        return [f"no Federations in {'any namespace' if everywhere else cluster.location}"]
    return table(resources, datetime.now(UTC), everywhere)


def _site_lines(run: Run, as_json: bool) -> list[str]:
    from metisfl_driver.cluster.sites import site_results, site_rows, sites_as_json

    document, evaluations, current_work = run.sites()
    if as_json:
        return [json.dumps(sites_as_json(document, evaluations))]
    return [*site_results(document, evaluations), *site_rows(document), *current_work]


@click.command(short_help="Explain why a federation does not run.")
@target_argument
@cluster_options
def describe(name: str, namespace: str | None, kube_context: str | None) -> None:
    """Explain why Federation NAME does not run, and what to do about it.

    This command reads the Federation's conditions, pods and events, and the status that its controller reports. It
    skips what you have no permission to read, and says so. For the run in FOLDER, it reads the status and the logs.

    \b
    Example:
      metisfl describe digits
    """
    with opened_run(name, namespace, kube_context) as run:
        click.echo("\n".join(run.diagnosis()))
