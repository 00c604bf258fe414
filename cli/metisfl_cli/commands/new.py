"""`metisfl new`."""

from __future__ import annotations

import os
import re
import shlex
import unicodedata
from pathlib import Path

import click

from metisfl.entrypoints import KERAS_BACKEND
from metisfl.host.extras import how_to_install, lacking
from metisfl_cli.parameters import parameters_option
from metisfl_cli.projects.template import DEFAULT_NAME, FRAMEWORKS, for_framework, for_images, for_table


@click.command(short_help="Write the files of a new federation.")
@click.argument("folder", metavar="DIR", type=click.Path(path_type=Path, file_okay=False))
@click.option(
    "--framework",
    type=click.Choice(FRAMEWORKS),
    default="torch",
    show_default=True,
    help="Framework of the model; script is a PyTorch script with a loop of its own.",
)
@click.option(
    "--data",
    metavar="PATH",
    type=click.Path(path_type=Path, exists=True, resolve_path=True),
    help="A folder with a subfolder of images for each class, or a CSV file or other table.  [default: generated data]",
)
@click.option("--target", metavar="COLUMN", help="The column of the table to predict.")
@parameters_option
def new(folder: Path, framework: str, data: Path | None, target: str | None, parameters: dict[str, str]) -> None:
    """Create a small project in DIR that you can run without changes, and then adapt.

    learner.py has the model and loads the data, federation.yaml describes the federation, and predict.py uses the
    trained model. With --framework script, train.py replaces learner.py.

    With --data, three learners divide your images or rows among them, and train a PyTorch model. The data is not
    copied.

    \b
    Examples:
      metisfl new my-federation
      metisfl new my-federation --framework sklearn
      metisfl new flowers --data flower_photos
      metisfl new heart --data heart.csv --target disease -p table.missing.chol=0
    """
    if data is not None and framework != "torch":
        raise click.UsageError("--data writes a project for PyTorch; omit --data or --framework")
    if data is not None and not data.is_dir():
        template = for_table(data, target, parameters)
    elif target or parameters:
        raise click.UsageError("--target and -p describe a table; name its file with --data")
    else:
        template = for_framework(framework) if data is None else for_images(data)
    texts = template.files(federation_name(folder))
    if present := [file for file in texts if (folder / file).exists()]:
        raise click.UsageError(f"{folder} already has a {present[0]}; choose another folder")
    try:
        folder.mkdir(parents=True, exist_ok=True)
        for file, text in texts.items():
            (folder / file).write_text(text, encoding="utf-8")
    except OSError as error:
        raise click.ClickException(f"cannot write to {folder}: {error.strerror or error}") from error
    click.echo(f"wrote {', '.join(texts)} to {folder}; next:")
    if lacking(template.extra, *template.modules):
        click.echo(f"  {how_to_install(template.extra)}")
    if framework == "keras" and lacking("keras", os.environ.get("KERAS_BACKEND") or "tensorflow"):
        click.echo(f"  {KERAS_BACKEND}")
    if not folder.samefile("."):
        click.echo(f"  cd {shlex.quote(str(folder))}")
    click.echo("  metisfl run . --output trained")
    click.echo(f"  python predict.py {template.predict_arguments}")


def federation_name(folder: Path) -> str:
    """The folder's name, converted to a valid name for a federation."""
    from metisfl.spec.federation import MAX_NAME_LENGTH

    plain = unicodedata.normalize("NFKD", folder.absolute().name.casefold()).encode("ascii", "ignore").decode()
    name = re.sub(r"[^a-z0-9]+", "-", plain)[:MAX_NAME_LENGTH].strip("-")
    return name or DEFAULT_NAME
