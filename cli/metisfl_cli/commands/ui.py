"""`metisfl ui`."""

from typing import TYPE_CHECKING

import click

from metisfl_cli.options import cluster_options, opened_run, target_argument

if TYPE_CHECKING:
    from metisfl_driver.cluster.access import Cluster
    from metisfl_driver.runs.folder import FolderRun


@click.command(short_help="Show the web page of a federation.")
@target_argument
@cluster_options
@click.option("--port", type=click.IntRange(0, 65535), default=0, help="Local port.  [default: any free port]")
@click.option("opens", "--open", is_flag=True, help="Open the page in a browser.")
def ui(name: str, namespace: str | None, kube_context: str | None, port: int, opens: bool) -> None:
    """Serve the web page of Federation NAME on this machine until Ctrl-C.

    The page shows the federation live, and can suspend and resume it. It uses your own permissions in the cluster.
    For the run in FOLDER, this command prints the address of its live page, or else of its report.

    \b
    Example:
      metisfl ui digits --open
    """
    from metisfl_driver.runs.folder import FolderRun

    with opened_run(name, namespace, kube_context) as run:
        if isinstance(run, FolderRun):
            _show(_page_of(run), opens)
        else:
            _serve(run.cluster, name, port, opens)


def _serve(cluster: Cluster, name: str, port: int, opens: bool) -> None:
    from metisfl_driver.cluster.federations import federation
    from metisfl_driver.cluster.page_server import PageServer

    federation(cluster, name)
    try:
        server = PageServer(cluster, name, port)
    except OSError as error:
        raise click.ClickException(f"port {port} cannot be used: {error.strerror or error}") from error
    with server:
        _show(server.address, opens, "\nPress Ctrl-C to end.")
        try:
            server.serve_forever()
        except KeyboardInterrupt:
            click.echo()


def _page_of(run: FolderRun) -> str:
    """Return the address of a local run's live page, or of its report if the run has ended."""
    from metisfl.api.access import page_address
    from metisfl.api.client import read_token

    if run.folder.summary.exists() and not run.is_running:
        return run.folder.report.as_uri()
    return page_address(run.address, read_token(run.folder.token))


def _show(page: str, opens: bool, remark: str = "") -> None:
    from metisfl_driver.local.browser import open_page

    click.echo(f"web page: {page}{remark}")
    if opens and (problem := open_page(page)):
        click.echo(f"the web page was not opened: {problem}", err=True)
