"""`metisfl status` and `metisfl describe`: the state of federations, and why one does not run."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar

import click

from metisfl_cli.options import cluster_options, connected_cluster
from metisfl_cli.run_folders.choice import local_run, target_argument

if TYPE_CHECKING:
    from metisfl_cli.run_folders.local_run import LocalRun
    from metisfl_driver.cluster.access import Cluster
    from metisfl_driver.cluster.diagnosis import ClusterFindings

T = TypeVar("T")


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
    if name and (run := local_run(name, namespace, kube_context)):
        click.echo("\n".join(_run_status_lines(run, as_json, sites)))
        return
    from datetime import UTC, datetime

    with connected_cluster(kube_context, namespace) as cluster:
        from metisfl_driver.cluster.federations import federation, federations
        from metisfl_driver.cluster.formatting import details, table

        if name and sites:
            lines = _cluster_site_lines(cluster, name, as_json)
        elif name:
            resource = federation(cluster, name)
            lines = [json.dumps(resource)] if as_json else details(resource)
        else:
            resources = federations(cluster, everywhere)
            if as_json:
                lines = [json.dumps(resources)]
            elif resources:
                lines = table(resources, datetime.now(UTC), everywhere)
            else:
                lines = [f"no Federations in {'any namespace' if everywhere else cluster.location}"]
    click.echo("\n".join(lines))


def _run_status_lines(run: LocalRun, as_json: bool, sites: bool) -> list[str]:
    """Return the output of `metisfl status` for a local run. With `sites`, it shows each learner's metrics."""
    from metisfl.display.work import work_lines
    from metisfl_cli.run_folders.status import details, site_evaluations, status_of
    from metisfl_driver.cluster.sites import site_results, site_rows, sites_as_json

    if not sites:
        return [json.dumps(status_of(run).as_json())] if as_json else details(run, status_of(run))
    document, evaluations = site_evaluations(run)
    if as_json:
        return [json.dumps(sites_as_json(document, evaluations))]
    work = work_lines(document) if run.is_running else []
    return [*site_results(document, evaluations), *site_rows(document), *work]


def _cluster_site_lines(cluster: Cluster, name: str, as_json: bool) -> list[str]:
    """Return the output of `metisfl status --sites` for a Federation in a cluster."""
    from metisfl.api.changes import evaluated_version
    from metisfl.display.work import work_lines
    from metisfl_driver.cluster.controller import evaluations, progress
    from metisfl_driver.cluster.sites import site_results, site_rows, site_states, sites_as_json
    from metisfl_driver.cluster.waking import with_controller

    with_controller(cluster, name)
    document = progress(cluster, name)
    site_evaluations = evaluations(cluster, name, evaluated_version(document), 1)
    if as_json:
        return [json.dumps(sites_as_json(document, site_evaluations))]
    return [
        *site_results(document, site_evaluations),
        *site_rows(document),
        *site_states(document),
        *work_lines(document),
    ]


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
    if run := local_run(name, namespace, kube_context):
        from metisfl_cli.run_folders import status as local

        click.echo("\n".join(local.diagnosis(run)))
        return
    from datetime import UTC, datetime

    with connected_cluster(kube_context, namespace) as cluster:
        from metisfl_driver.cluster.diagnosis import diagnosis

        lines = diagnosis(_collect_findings(cluster, name), datetime.now(UTC))
    click.echo("\n".join(lines))


def _collect_findings(cluster: Cluster, name: str) -> ClusterFindings:
    """Read the objects that `metisfl describe` needs. Parts that cannot be read are listed in the field `unread`."""
    from metisfl_driver.cluster.access import ClusterError
    from metisfl_driver.cluster.controller import progress
    from metisfl_driver.cluster.diagnosis import ClusterFindings
    from metisfl_driver.cluster.federations import events, federation, groups, pods
    from metisfl_driver.cluster.formatting import holds

    unread: list[str] = []

    def read_or_default(what: str, read: Callable[[], T], otherwise: T) -> T:
        try:
            return read()
        except ClusterError as error:
            unread.append(f"{what}: {error}")
            return otherwise

    resource = federation(cluster, name)
    no_objects: list[dict[str, Any]] = []
    document = None
    if holds(resource, "ControllerAvailable"):
        document = read_or_default("controller", lambda: progress(cluster, name), None)
    return ClusterFindings(
        federation=resource,
        pods=read_or_default("pods", lambda: pods(cluster, name), no_objects),
        events=read_or_default("events", lambda: events(cluster, name), no_objects),
        document=document,
        unread=unread,
        groups=read_or_default("groups", lambda: groups(cluster, resource), no_objects),
    )
