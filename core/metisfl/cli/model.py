"""`metisfl model`."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from metisfl.cli.extensible import ExtensibleGroup
from metisfl.cli.options import cluster_options, connected_cluster

if TYPE_CHECKING:
    from metisfl.api.client import Version


def parse_version(_context: click.Context, _option: click.Parameter, text: str | None) -> Version | None:
    """The callback of options that choose a model version."""
    if text is None:
        return None
    if text.lower() == "best":
        return "best"
    try:
        return int(click.IntRange(min=0)(text))
    except click.BadParameter:
        raise click.BadParameter(f"{text!r} is neither a number from 0 nor 'best'") from None


@click.group(cls=ExtensibleGroup, offered_as="metisfl.model_commands")
def model() -> None:
    """Download trained models, and convert them."""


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
    metavar="N|best",
    callback=parse_version,
    help="Version to download.  [default: the published one, otherwise the newest]",
)
def get(
    name: str, output: Path, namespace: str | None, kube_context: str | None, model_version: Version | None
) -> None:
    """Download the model of Federation NAME as a safetensors file.

    The download goes through the Kubernetes API server, so you need no other access to the cluster. You need permission
    to get Federations, Secrets and services/proxy.

    \b
    Examples:
      metisfl model get digits
      metisfl model get digits -n hospital -o digits.safetensors --version 7
      metisfl model get digits -o best.safetensors --version best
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
