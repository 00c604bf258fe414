"""`metisfl model`."""

import shlex
from pathlib import Path
from typing import TYPE_CHECKING

import click

from metisfl_cli.commands.key import key_option, read_key
from metisfl_cli.lazy_group import LazyGroup
from metisfl_cli.options import cluster_options, model_option, opened_run, show_faults

if TYPE_CHECKING:
    from metisfl.encryption.keys import ModelKey
    from metisfl.wire.model_choice import WantedVersion


_VERSION_NAMES: dict[str, WantedVersion] = {"result": "result", "final": "final", "best": "best"}


def parse_version(_context: click.Context, _option: click.Parameter, text: str) -> WantedVersion:
    """Parse the value of an option that chooses a model version. This is a Click callback."""
    if text.lower() in _VERSION_NAMES:
        return _VERSION_NAMES[text.lower()]
    try:
        return int(click.IntRange(min=0)(text))
    except click.BadParameter:
        raise click.BadParameter(f"{text!r} is neither a number from 0 nor 'result', 'final' or 'best'") from None


@click.group(cls=LazyGroup, table={"export": "model_export"})
def model() -> None:
    """Download trained models, decrypt them, and convert them."""


@model.command("get", short_help="Download a federation's model.")
@click.argument("name", metavar="FOLDER|FILE|NAME")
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
    metavar="N|result|final|best",
    default="result",
    show_default=True,
    callback=parse_version,
    help="Version to download. The result is the best version if the run keeps one, and otherwise the final one. "
    "Until the run has ended, the newest version counts as the final one.",
)
@model_option
@key_option("The model key, to decrypt the model of a federation whose models are encrypted.")
def get(
    name: str,
    output: Path,
    namespace: str | None,
    kube_context: str | None,
    model_version: WantedVersion,
    model: str | None,
    key_file: Path | None,
) -> None:
    """Save the result of the run in FOLDER, in the archive FILE, or of Federation NAME, as a safetensors file.

    The download goes through the Kubernetes API server, so you need no other access to the cluster. You need permission
    to get Federations and Secrets, and to use pods/portforward or services/proxy. A controller that was removed after
    ttlSecondsAfterFinished is started again, for which you need permission to patch the Federation.

    \b
    Examples:
      metisfl model get ./trained
      metisfl model get digits
      metisfl model get digits -n hospital -o digits.safetensors --version 7
      metisfl model get digits --key model.key
    """
    from metisfl.display.formatting import size
    from metisfl.encryption.errors import EncryptionError
    from metisfl.encryption.files import is_encrypted
    from metisfl.host.downloads import DownloadError
    from metisfl.wire.model_choice import WantedModel
    from metisfl_cli.copy_progress import copy_progress

    key = None if key_file is None else _read_key_unless_target(output, key_file)
    try:
        with copy_progress() as progress, opened_run(name, namespace, kube_context, progress=progress) as run:
            version = run.save_model(WantedModel(model_version, model), output, key)
            faults = run.faults()
        file_bytes = output.stat().st_size
        encrypted = is_encrypted(output)
    except (DownloadError, EncryptionError) as error:
        raise click.ClickException(str(error)) from error
    except OSError as error:
        raise click.ClickException(f"{output} cannot be written: {error.strerror or error}") from error
    click.echo(f"{output}: {size(file_bytes)}")
    show_faults(faults)
    if encrypted:
        command = shlex.join(["metisfl", "model", "decrypt", str(output), "--key", "FILE"])
        click.echo(f"the model is encrypted; to read it, run: {command}", err=True)
    elif key is not None and version == 0 and model_version != 0:  # Version 0 arrived without being asked for.
        click.echo("this is version 0, the initial model, which is not encrypted", err=True)


@model.command(short_help="Decrypt a model.")
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False, exists=True))
@key_option("The federation's model key.", required=True)
@click.option(
    "-o",
    "--output",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False),
    help="File to write.  [default: FILE with .decrypted before its suffix]",
)
def decrypt(file: Path, key_file: Path, output: Path | None) -> None:
    """Write the encrypted model in FILE as an ordinary safetensors file.

    FILE comes from `metisfl model get`, from the destination of spec.output, or from the folder models of a run or an
    archive. Files in that folder lack the tensors that are sent only once.

    \b
    Examples:
      metisfl model decrypt model.safetensors --key model.key
      metisfl model decrypt trained/models/v000007.safetensors --key trained-model.key -o seventh.safetensors
    """
    from metisfl.display.formatting import size
    from metisfl.encryption.errors import EncryptionError
    from metisfl.encryption.files import decrypt_file

    target = output or file.with_name(f"{file.stem}.decrypted{file.suffix}")
    try:
        decrypt_file(file, target, _read_key_unless_target(target, key_file))
    except EncryptionError as error:
        raise click.ClickException(str(error)) from error
    except OSError as error:
        raise click.ClickException(f"{file} cannot be decrypted to {target}: {error.strerror or error}") from error
    click.echo(f"{target}: {size(target.stat().st_size)}")


def _read_key_unless_target(target: Path, key_file: Path) -> ModelKey:
    """Read the model key, after checking that writing to `target` would not overwrite it. Raises click.UsageError."""
    if target.exists() and target.samefile(key_file):
        raise click.UsageError(f"{target} is the model key; choose another file with -o")
    return read_key(key_file)
