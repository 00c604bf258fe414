"""`metisfl watch`."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import click

from metisfl.cli.options import cluster_options, connected_cluster

if TYPE_CHECKING:
    from metisfl.api import FederationDocument, RoundDocument
    from metisfl.cluster.access import Cluster


@click.command(short_help="Follow a federation in a cluster until it ends.")
@click.argument("name")
@cluster_options
@click.pass_context
def watch(context: click.Context, name: str, namespace: str | None, kube_context: str | None) -> None:
    """Show the progress of Federation NAME until it ends.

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
    from contextlib import closing

    from rich.console import Console

    from metisfl.display.choice import display_for
    from metisfl.spec import SpecError

    display = display_for(Console())
    with connected_cluster(kube_context, namespace) as cluster, closing(display):
        from metisfl.cluster.formatting import holds, main_condition, warnings
        from metisfl.cluster.watching import Watch

        try:
            found = Watch(_Source(cluster, name), display).run()
        except SpecError as error:
            raise click.ClickException(f"Federation '{name}' is not valid: {error}") from error
        except KeyboardInterrupt:
            context.exit(130)
    click.echo("\n".join([main_condition(found), *warnings(found)]))
    context.exit(1 if holds(found, "Failed") else 0)


@dataclass(frozen=True)
class _Source:
    cluster: Cluster
    name: str

    def federation(self) -> dict[str, Any]:
        from metisfl.cluster.federations import federation

        return federation(self.cluster, self.name)

    def progress(self) -> FederationDocument:
        from metisfl.cluster.controller import progress

        return progress(self.cluster, self.name)

    def rounds(self, after: int, limit: int) -> list[RoundDocument]:
        from metisfl.cluster.controller import rounds

        return rounds(self.cluster, self.name, after, limit)
