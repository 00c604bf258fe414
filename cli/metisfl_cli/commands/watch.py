"""`metisfl watch`."""

from __future__ import annotations

from typing import TYPE_CHECKING

import click

from metisfl_cli.options import cluster_options, connected_cluster
from metisfl_cli.run_folders.choice import local_run, target_argument

if TYPE_CHECKING:
    from metisfl_driver.cluster.access import Cluster


@click.command(short_help="Follow a federation until it ends.")
@target_argument
@cluster_options
@click.pass_context
def watch(context: click.Context, name: str, namespace: str | None, kube_context: str | None) -> None:
    """Show the progress of the run in FOLDER, or of Federation NAME, until it ends.

    On a terminal the display is updated in place; in a pipe or a file, each change is a new line. Ctrl-C stops this
    command, not the federation.

    \b
    Exit status:
      0    the federation is complete
      1    the federation failed
      130  interrupted

    \b
    Example:
      metisfl watch digits
    """
    if run := local_run(name, namespace, kube_context):
        from metisfl_cli.run_folders import status as local

        try:
            context.exit(local.follow(run))
        except KeyboardInterrupt:
            context.exit(130)
    with connected_cluster(kube_context, namespace) as cluster:
        context.exit(follow(cluster, name))


def follow(cluster: Cluster, name: str) -> int:
    """Show the progress until the end. Returns the exit status. Raises ClusterError."""
    from contextlib import closing

    from rich.console import Console

    from metisfl.spec import SpecError
    from metisfl_driver.cluster.formatting import holds, main_condition, result_lines
    from metisfl_driver.cluster.watching import ClusterSource, Watch
    from metisfl_driver.display.choice import display_for

    with closing(display_for(Console())) as display:
        watch = Watch(ClusterSource(cluster, name), display)
        try:
            resource = watch.run()
        except SpecError as error:
            raise click.ClickException(f"Federation '{name}' is not valid: {error}") from error
        except KeyboardInterrupt:
            return 130
    click.echo("\n".join([*result_lines(resource), main_condition(resource), *watch.remaining_warnings(resource)]))
    return 1 if holds(resource, "Failed") else 0
