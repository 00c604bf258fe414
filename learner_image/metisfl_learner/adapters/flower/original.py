"""Notices when a moved app can write to the folder that it was moved from."""

import os
from functools import cache
from pathlib import Path

from metisfl.faults import Fault
from metisfl_learner.learner import LearnerContext


def stop_at_shared_files(context: LearnerContext) -> None:
    """Stop if relative paths lead into the original app, as they do in the projects that release 0.9.0 has written."""
    if cause := _why_shared(Path.cwd()):
        message = f"what the app saves may overwrite the original app's files: {cause}"
        context.stop_unless_accepted(Fault.APP_FILES_SHARED, message)


@cache
def _why_shared(working_folder: Path) -> str:
    if not (working_folder / "flower_learner.py").exists():
        pyproject = working_folder / "pyproject.toml"
        is_app = os.access(pyproject, os.R_OK) and b"tool.flwr.app" in pyproject.read_bytes()
        return "this is a Flower app's folder; start the run in the moved project's folder" if is_app else ""

    for parent, folders, files in os.walk(working_folder):
        folders[:] = [name for name in folders if name[0] != "." and not Path(parent, name, "pyvenv.cfg").exists()]
        for link in filter(Path.is_symlink, (Path(parent, name) for name in (*folders, *files))):
            # Such a link leads to the same name in a folder with a pyproject.toml.
            name, target = link.relative_to(working_folder), link.readlink()
            has_same_name = target.is_absolute() and target.parts[-len(name.parts) :] == name.parts
            if has_same_name and (target.parents[len(name.parts) - 1] / "pyproject.toml").exists():
                return "the project links to them; move the app again, or use a copy made with `cp -rL`"
    return ""
