"""How the other systems show their progress: as this project does, with a file for each round."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import numpy as np

from benchmarks.compare.training.cases import Case

FOLDER_VARIABLE = "COMPARE_FOLDER"
"""The environment variable that names the folder of a run."""


def given_folder() -> Path:
    return Path(os.environ[FOLDER_VARIABLE])


def marker(folder: Path, number: int) -> Path:
    """The empty file that exists once this round has ended."""
    return folder / f"round-{number}"


def model_file(folder: Path, number: int) -> Path:
    """The model after this round. It is only saved after the last timed round."""
    return folder / f"model-{number}.npz"


def require_all_updates(count: int) -> None:
    learners = Case.given().learners
    if count != learners:
        raise RuntimeError(f"{count} of {learners} updates arrived in a round")


def end_round(number: int, arrays: Callable[[], Mapping[str, Any]]) -> None:
    """Note that a round has ended. After the last timed round, also save the model that `arrays` returns."""
    folder = given_folder()
    marker(folder, number).touch()
    if number == Case.given().last_round:
        partial = folder / "partial.npz"
        np.savez(partial, **arrays())
        partial.replace(model_file(folder, number))
