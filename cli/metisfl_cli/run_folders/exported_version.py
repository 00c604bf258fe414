"""Chooses which version of a run `metisfl model export` takes, and describes that choice to the user."""

from __future__ import annotations

from pathlib import Path

import click

from metisfl.display.formatting import best_text
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.local.results.record import SummaryError, read_record


def chosen_file(model: Path, version: str | None) -> Path:
    """Return `model` if it is a file, or else the "best" or "final" version in that run's folder.

    Raises click.UsageError.
    """
    if not model.is_dir():
        if version is not None:
            raise click.UsageError(f"--version chooses from the folder of a run, and {model} is not a folder")
        return model
    folder = RunFolder(model)
    if version != "best":
        return folder.model
    if not folder.best.exists():
        raise click.UsageError(f"{model} has no best version; a run keeps one if spec.evaluation.best is set")
    return folder.best


def version_lines(file: Path) -> list[str]:
    """Return lines that say which version `file` holds, and that point to a better one if the run has kept one."""
    folder = RunFolder(file.parent)
    try:
        document = read_record(folder.summary).document
    except SummaryError:  # The file is not in the folder of a run.
        return [f"exporting {file}"]
    best = document.best
    last = document.global_model
    if file == folder.best and best is not None:
        return [f"exporting {file}, the best version ({best_text(best)})"]
    if file != folder.model or last is None:
        return [f"exporting {file}"]
    lines = [f"exporting {file}, the last version (version {last.version})"]
    if best is not None and best.version != last.version and not document.has_personal_tensors:
        option = f"{folder.root} --version best"
        lines.append(f"the run has a better version ({best_text(best)}); to export it, use {option}")
    return lines
