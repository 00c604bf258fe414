"""Chooses which version of a run `metisfl model export` takes, and describes that choice to the user."""

from pathlib import Path

import click

from metisfl.display.formatting import best_text
from metisfl.wire.model_files import final_file, find_version
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.results.record import SummaryError, read_record


def chosen_file(model: Path, version: str | None) -> Path:
    """Return `model` if it is a file, or else the "result", "best" or "final" version in that run's folder.

    Raises click.UsageError.
    """
    if not model.is_dir():
        if version is not None:
            raise click.UsageError(f"--version chooses from the folder of a run, and {model} is not a folder")
        return model
    folder = RunFolder(model)
    if version == "result":
        try:
            return find_version(model)
        except FileNotFoundError as error:
            raise click.UsageError(str(error)) from error
    if version != "best":
        return final_file(model)
    if not folder.best.exists():
        raise click.UsageError(f"{model} has no best version; a run keeps one if spec.evaluation.best is set")
    return folder.best


def version_line(file: Path) -> str:
    """Return a line that says which version `file` holds."""
    folder = RunFolder(file.parent)
    try:
        document = read_record(folder.summary).document
    except SummaryError:  # The file is not in the folder of a run.
        return f"exporting {file}"
    if file == folder.best and document.best is not None:
        return f"exporting {file}, the best version ({best_text(document.best)})"
    if file == final_file(folder.root) and document.global_model is not None:
        return f"exporting {file}, the last version (version {document.global_model.version})"
    return f"exporting {file}"
