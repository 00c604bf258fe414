"""Keeps a study from replacing the models of another one in the folder of `metisfl join --output`."""

import tempfile
from contextlib import suppress
from datetime import date
from pathlib import Path

from metisfl.host.files import regular_file, write_text
from metisfl.sites.outcome import (
    BEST_FILE,
    CODE_FILE,
    COMPARISON_FILE,
    CONFINEMENT_FILE,
    FINAL_FILE,
    MODEL_FILE,
    PYTHON_FILE,
    has_model,
)
from metisfl.wire.model_files import PERSONAL_FILE

STUDY_FILE = "federation-uid.txt"
"""The UID of the federation whose models are in the folder."""

RESULT_FILES = (
    MODEL_FILE,
    BEST_FILE,
    FINAL_FILE,
    PERSONAL_FILE,
    COMPARISON_FILE,
    CODE_FILE,
    CONFINEMENT_FILE,
    PYTHON_FILE,
    STUDY_FILE,
)
"""All files in the folder that belong to one study's result."""

_MAX_UID_BYTES = 256


def study_in(folder: Path) -> str:
    """Return the UID of the federation whose models a folder has, or an empty text if that is not known."""
    with suppress(OSError), regular_file(folder / STUDY_FILE) as file:
        return file.read(_MAX_UID_BYTES).decode(errors="replace").strip()
    return ""


def make_room(folder: Path, federation_uid: str) -> str:
    """Prepare a folder for the models of this federation, by moving any other's result into a new subfolder.

    Returns a line that says so, or an empty text if nothing was moved. Raises OSError.
    """
    message = ""
    is_same_study = federation_uid != "" and study_in(folder) == federation_uid
    if has_model(folder) and not is_same_study:
        earlier = Path(tempfile.mkdtemp(prefix=f"earlier-{date.today()}-", dir=folder))
        for name in RESULT_FILES:
            with suppress(FileNotFoundError):
                (folder / name).rename(earlier / name)
        message = f"the earlier models in {folder} have been moved to {earlier}"
    write_text(folder / STUDY_FILE, f"{federation_uid}\n")
    return message
