"""`metisfl key`, and the option `--key` of other commands."""

import shlex
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

if TYPE_CHECKING:
    from metisfl.encryption.keys import ModelKey


def key_option[Command: Callable[..., Any]](help: str, *, required: bool = False) -> Callable[[Command], Command]:
    """Return a decorator that adds the option `--key`, which the command gets as `key_file`.

    The file is checked before the command runs.
    """

    def check_file(_context: click.Context, _option: click.Parameter, file: Path | None) -> Path | None:
        if file is not None:
            read_key(file)
        return file

    path = click.Path(path_type=Path)
    return click.option(
        "--key", "key_file", metavar="FILE", type=path, required=required, callback=check_file, help=help
    )


def read_key(file: Path) -> ModelKey:
    """Read a model key. Raises click.BadParameter."""
    from metisfl.encryption.keys import ModelKey, ModelKeyError

    try:
        return ModelKey.read(file)
    except ModelKeyError as error:
        raise click.BadParameter(str(error)) from None


@click.group()
def key() -> None:
    """Make and compare the keys of encrypted federations."""


@key.command(short_help="Make a model key.")
@click.option(
    "-o",
    "--output",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False),
    default=Path("model.key"),
    show_default=True,
    help="File to write. It must not exist.",
)
def new(output: Path) -> None:
    """Make the model key for a federation with secure aggregation of type Ckks, or with topology Swarm.

    All learners and evaluators of the federation need the same key. Send it to the sites over a confidential channel,
    and not through whoever runs the controller. Without the key, the trained model cannot be read.

    \b
    Examples:
      metisfl key new
      metisfl key new -o digits.key
    """
    from metisfl.encryption.keys import ModelKey
    from metisfl.federation.names import create_key_secret_command, model_key_secret

    model_key = ModelKey.new()
    try:
        model_key.write(output)
    except FileExistsError:
        raise click.ClickException(f"{output} exists, and is not replaced; choose another file with -o") from None
    except OSError as error:
        raise click.ClickException(f"{output} cannot be written: {error.strerror or error}") from error
    file = shlex.quote(str(output))
    click.echo(f"{output}: model key {model_key.fingerprint}; keep a copy, because models cannot be read without it")
    click.echo(f"at a site:    metisfl join bundle.yaml --key {file}")
    click.echo(f"in a cluster: {create_key_secret_command(model_key_secret('FEDERATION'), 'NAMESPACE', file)}")


@key.command(short_help="Print the fingerprint of a model key.")
@click.argument("file", type=click.Path(path_type=Path))
def fingerprint(file: Path) -> None:
    """Check the model key in FILE, and print its fingerprint. It is not secret, so sites can compare it in the open.

    \b
    Examples:
      metisfl key fingerprint model.key
    """
    click.echo(read_key(file).fingerprint)
