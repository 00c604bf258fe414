"""Chooses the template of `metisfl new`, and fills it in. All functions raise click.ClickException."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from metisfl.text import listed
from metisfl_cli.projects.tables import draft_table, quoted, table_yaml

if TYPE_CHECKING:
    from numpy.typing import NDArray

FRAMEWORKS = ("jax", "keras", "script", "sklearn", "torch", "transformers")
DEFAULT_NAME = "my-federation"
"""The name of the federation in the templates."""

_TEMPLATES = Path(__file__).parent.parent / "templates"
_TRAINING_PART = re.compile(r"(?<![a-z])train", re.IGNORECASE)
_OTHER_PART = re.compile(r"(?<![a-z])(test(ing)?|val(id|idation)?)(set|data)?(?![a-z])", re.IGNORECASE)


@dataclass(frozen=True)
class Template:
    folder: str
    extra: str
    modules: tuple[str, ...]
    """The modules of `extra` that the project imports."""

    replacements: Mapping[str, str] = field(default_factory=dict)
    predict_arguments: str = "trained"

    def files(self, name: str) -> dict[str, str]:
        """The text of each file, for a federation of this name."""
        from metisfl.spec.reading.documents import yaml_text

        replacements = {f"name: {DEFAULT_NAME}": yaml_text({"name": name}).strip(), **self.replacements}
        texts = {file.name: file.read_text(encoding="utf-8") for file in sorted((_TEMPLATES / self.folder).glob("*.*"))}
        for old, new in replacements.items():
            texts = {file: text.replace(old, new) for file, text in texts.items()}
        return texts


def for_framework(framework: str) -> Template:
    extra = "torch" if framework == "script" else framework
    return Template(framework, extra, (extra,))


def for_images(folder: Path) -> Template:
    """Many data sets have the subfolders train and test, which must not become classes."""
    subfolders = _subfolders(folder)
    if len(subfolders) == 1 and _subfolders(subfolders[0]):
        return for_images(subfolders[0])  # Archives often wrap their content in another folder.
    is_divided = any(_OTHER_PART.search(each.name) for each in subfolders)
    for each in subfolders:
        # Among vehicles, train is a class.
        if _TRAINING_PART.search(each.name) and (is_divided or len(_subfolders(each)) > 1):
            click.echo(f"Note: only {each} is used, and a fifth of its images is held out", err=True)
            return for_images(each)
    if len(subfolders) < 2:
        raise click.UsageError(f"{folder} must have one subfolder for each class, as in {folder / 'cat' / '1.jpg'}")
    click.echo(f"classes: {listed(each.name for each in subfolders)}")
    replacements = {"PARAMETERS": quoted({"data": str(folder)})}
    return Template("images", "images", ("torch", "PIL"), replacements, "trained/best.safetensors IMAGE")


def for_table(file: Path, target: str | None, parameters: Mapping[str, str]) -> Template:
    """`parameters`: how the file is written, such as `table.decimal`."""
    drafted = draft_table(file, target, parameters, with_person=True)
    columns = {column["name"]: column for column in drafted["columns"]}
    if target is None:
        raise click.UsageError(f"name the column to predict with --target; {file.name} has {listed(columns, 30)}")
    targets = _read_targets(file, drafted, parameters)
    replacements = {
        "PARAMETERS": quoted({"data": str(file), **parameters}),
        "parameters={}": f"parameters={quoted(parameters)}",
        "  table: TABLE": table_yaml(drafted),
    }
    if classes := columns[drafted["target"]].get("values"):
        click.echo(f"classes: {listed(classes)}")
    else:
        replacements["DEVIATION = 0.0, 1.0"] = "DEVIATION = {}, {}".format(*_target_scale(targets))
    kind = "classification" if classes else "regression"
    return Template(kind, "torch", ("torch",), replacements, "trained/best.safetensors TABLE")


def _subfolders(folder: Path) -> list[Path]:
    return sorted(each for each in folder.glob("[!.]*") if each.is_dir() and each.name != "__MACOSX")


def _read_targets(file: Path, drafted: Mapping[str, Any], parameters: Mapping[str, str]) -> NDArray[Any]:
    """Reads all columns as the learners will, so that no project is written whose table they refuse."""
    from metisfl.spec.table import TableSpec
    from metisfl_learner.tables.errors import TableError
    from metisfl_learner.tables.options import FileOptions
    from metisfl_learner.tables.reading import read_rows

    columns = TableSpec.model_validate(drafted).columns
    try:
        rows = read_rows(file, columns, FileOptions().overridden_by(parameters), lambda note: None)
    except TableError as error:
        raise click.ClickException(str(error)) from error
    return rows.columns[drafted["target"]]


def _target_scale(values: NDArray[Any]) -> tuple[float, float]:
    """The target's mean and standard deviation. They become part of the code, so they are rounded coarsely."""
    import numpy as np

    deviation = float(np.nanstd(values)) or 1.0
    digits = -math.floor(math.log10(deviation))
    return round(float(np.nanmean(values)), digits), round(deviation, digits)
