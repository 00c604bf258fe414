"""`metisfl watch`."""

from typing import TYPE_CHECKING

import click

from metisfl_cli.options import cluster_options, opened_run, target_argument

if TYPE_CHECKING:
    from metisfl_driver.runs.interface import Run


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
    with opened_run(name, namespace, kube_context) as run:
        context.exit(follow(run))


def follow(run: Run) -> int:
    """Show the progress until the end, and return the exit status. Raises RunAccessError and ClusterError."""
    try:
        lines, is_complete = run.follow()
    except KeyboardInterrupt:
        return 130
    click.echo("\n".join(lines))
    return 0 if is_complete else 1
