"""Turns a project for images into one that fine-tunes a pretrained network."""

import zlib
from collections.abc import Callable, Mapping
from typing import TYPE_CHECKING, Any

import click

from metisfl_cli.projects.tables import quoted

if TYPE_CHECKING:
    from metisfl_learner.adapters.transformers.pretrained import Pretrained

DEFAULT_NETWORK = "facebook/dinov2-small"
"""It transfers well from few images, has the Apache licence, and has no BatchNorm, whose statistics differ by site."""

WEIGHTS_FILE = "pretrained.safetensors"

_DINOV2_SIZE = 126
_DINOV2_REMARK = "  # Any multiple of 14 works. 224 shows finer details, and takes three times as long."


def fetch_network(
    source: str, classes: int, fill_in: Callable[[Mapping[str, str]], str]
) -> tuple[dict[str, str], bytes]:
    """Return the template's replacements for a network, and the file of its weights. Raises click.ClickException.

    `fill_in` returns the project's network.py for some replacements, so that it can be tried.
    """
    click.echo(f"loading {source}")
    from metisfl.display.formatting import size
    from metisfl_learner.adapters.transformers.pretrained import load_pretrained

    try:
        network = load_pretrained(source, classes)
        is_dinov2 = network.config["model_type"] == "dinov2"
        image_size = _DINOV2_SIZE if is_dinov2 else network.pixels.size
        replacements = _replacements(source, network)
        replacements["SIZE = 224"] = f"SIZE = {image_size}{_DINOV2_REMARK if is_dinov2 else ''}"
        module: dict[str, Any] = {}
        exec(compile(fill_in(replacements), "network.py", "exec"), module)
        network.confirm(module["Network"], image_size)
    except Exception as error:  # The hub's client, the readers of weights and the networks have many types of errors.
        advice = (
            f"--pretrained takes the name of an image classifier on Hugging Face, such as {DEFAULT_NETWORK} or "
            "microsoft/resnet-50"
        )
        raise unusable(source, error, advice) from error

    weights = network.weights()
    click.echo(
        f"network: {size(len(weights))} with {network.count(''):,} weights. A new head learns from its "
        f"{network.width:,} features, and then {network.count(*network.last_block):,} weights are fine-tuned"
    )
    if network.pixels.is_assumed:
        click.echo(
            f"Note: {source} has no image processor, so MEAN and STD in network.py are those of ImageNet. If the "
            "network needs others, save its processor there, and run this command again",
            err=True,
        )
    return replacements, weights


def unusable(source: str, error: Exception, advice: str) -> click.ClickException:
    """Return the error for a network that cannot be loaded. `advice` says which names `--pretrained` takes."""
    reason = str(error).strip().partition("\n")[0].rstrip(".")
    return click.ClickException(f"{source} cannot be used: {reason}. {advice}, or a folder with its files")


def architecture(source: str, config: Mapping[str, Any], checkpoint_names: Mapping[str, list[str]]) -> dict[str, str]:
    """Return the replacements with which a project builds a network of Transformers without downloading it."""
    settings = "".join(f"    {quoted(name)}: {value!r},\n" for name, value in config.items())
    renamed = "".join(f"    {quoted(name)}: {quoted(parts)},\n" for name, parts in checkpoint_names.items())
    release = ".".join(config["transformers_version"].split(".")[:2])  # It decides the names of the tensors.
    return {
        "CONFIG = {}": f"# From {quoted(source)}, whose licence applies to your model.\nCONFIG = {{\n{settings}}}",
        "CHECKPOINT_NAMES = {}": f"CHECKPOINT_NAMES = {{\n{renamed}}}" if renamed else "CHECKPOINT_NAMES = {}",
        "transformers==RELEASE": f"transformers=={release}.*",
    }


def _replacements(source: str, network: Pretrained) -> dict[str, str]:
    pixels = network.pixels
    return {
        **architecture(source, network.config, network.checkpoint_names),
        "AutoModelForImageClassification": type(network.model).__name__,
        "NAMES_CHECKSUM = 0": f"NAMES_CHECKSUM = {zlib.crc32(' '.join(sorted(network.tensors)).encode())}",
        "Resampling.BICUBIC": f"Resampling.{pixels.resampling}",
        "CHANNELS = []": f"CHANNELS = {pixels.channels!r}",
        "MEAN = []": f"MEAN = {pixels.mean!r}",
        "STD = []": f"STD = {pixels.std!r}",
        "OUTPUT_LAYERS = []": f"OUTPUT_LAYERS = {quoted(network.output_layers)}",
        "FINE_TUNED = []": f"FINE_TUNED = {quoted(network.last_block)}",
    }
