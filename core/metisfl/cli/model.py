"""`metisfl model`."""

from __future__ import annotations

from pathlib import Path

import click

from metisfl.cli.options import cluster_options, connected_cluster


@click.group()
def model() -> None:
    """Work with the models of federations in a cluster."""


@model.command("get", short_help="Download a federation's model.")
@click.argument("name")
@click.option(
    "-o",
    "--output",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False),
    default=Path("model.safetensors"),
    show_default=True,
    help="File to write.",
)
@cluster_options
@click.option(
    "--version",
    "model_version",
    metavar="N",
    type=click.IntRange(min=0),
    help="Version to download.  [default: the published one, otherwise the newest]",
)
def get(name: str, output: Path, namespace: str | None, kube_context: str | None, model_version: int | None) -> None:
    """Download the model of Federation NAME as a safetensors file.

    The download goes through the Kubernetes API server, so you need no other access to the cluster. You need permission
    to get Federations, Secrets and services/proxy.

    \b
    Examples:
      metisfl model get digits
      metisfl model get digits -n hospital -o digits.safetensors --version 7
    """
    from metisfl.display.formatting import size
    from metisfl.host.downloads import DownloadError

    with connected_cluster(kube_context, namespace) as cluster:
        from metisfl.cluster.controller import fetch_model

        try:
            count = fetch_model(cluster, name, model_version, output)
        except DownloadError as error:
            raise click.ClickException(str(error)) from error
        except OSError as error:
            raise click.ClickException(f"{output} cannot be written: {error.strerror or error}") from error
    click.echo(f"{output}: {size(count)}")
