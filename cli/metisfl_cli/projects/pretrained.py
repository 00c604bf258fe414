"""Turns a project for images into one that fine-tunes a pretrained network."""

from __future__ import annotations

import click

from metisfl_cli.extras import require
from metisfl_cli.projects.tables import quoted

DEFAULT_NETWORK = "facebook/dinov2-small"
"""It transfers well from few images, has the Apache licence, and has no BatchNorm, whose statistics differ by site."""

WEIGHTS_FILE = "pretrained.safetensors"

_DINOV2_SIZE = "126  # Any multiple of 14 works. 224 shows finer details, and takes three times as long."


def fetch_network(source: str, classes: int) -> tuple[dict[str, str], bytes]:
    """Return the template's replacements for a network, and the file of its weights. Raises click.ClickException."""
    require("pretrained", "torch", "PIL", "transformers")
    click.echo(f"loading {source}")
    from metisfl.display.formatting import size
    from metisfl_learner.adapters.transformers.pretrained import load_pretrained

    try:
        network = load_pretrained(source, classes)
    except Exception as error:  # The hub's client and the readers of weights have many types of errors.
        reason = str(error).strip().partition("\n")[0].rstrip(".")
        raise click.ClickException(
            f"{source} cannot be used: {reason}. --pretrained takes the name of an image classifier on Hugging Face, "
            f"such as {DEFAULT_NETWORK} or microsoft/resnet-50, or a folder with its files"
        ) from error
    click.echo(f"network: {size(len(network.weights))}, of which the last layers and a new head are trained")

    settings = "".join(f"    {quoted(name)}: {value!r},\n" for name, value in network.config.items())
    replacements = {
        "CONFIG = {}": f"# From {quoted(source)}, whose licence applies to your model.\nCONFIG = {{\n{settings}}}",
        "MEAN = []": f"MEAN = {network.mean!r}",
        "STD = []": f"STD = {network.std!r}",
        "SIZE = 224": f"SIZE = {_DINOV2_SIZE if network.config['model_type'] == 'dinov2' else repr(network.size)}",
        'learningRate: "0.001"': f'learningRate: "{network.learning_rate}"',
        "HEAD = []": f"HEAD = {quoted(network.head)}",
        "FINE_TUNED = []": f"FINE_TUNED = {quoted(network.last_block)}",
    }
    return replacements, network.weights
