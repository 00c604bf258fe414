"""Parameters for a learner on the command line."""

from collections.abc import Callable
from typing import Any

import click


def parameters_option[F: Callable[..., Any]](command: F) -> F:
    """Add the option -p KEY=VALUE, which the command gets as the dictionary `parameters`."""
    return click.option(
        "parameters",
        "--parameters",
        "-p",
        metavar="KEY=VALUE",
        multiple=True,
        callback=_parse_parameters,
        help="Parameter for your learner. Overrides the federation's parameter of that name. Can be repeated.",
    )(command)


def _parse_parameters(context: click.Context, option: click.Parameter, texts: tuple[str, ...]) -> dict[str, str]:
    """Convert the KEY=VALUE texts of the option to a dictionary. This is a Click callback."""
    del context, option
    parameters = {}
    for text in texts:
        key, separator, value = text.partition("=")
        if not key or not separator:
            raise click.UsageError(f"--parameters {text}: expected KEY=VALUE, such as data=/data/train.parquet")
        parameters[key] = value
    return parameters
