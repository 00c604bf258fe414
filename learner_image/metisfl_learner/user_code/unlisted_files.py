"""Names the files that a learner's code imports, or reads while it builds the model, although no run keeps them.

Python's audit events show each file that is opened, also by a library such as NumPy, unless compiled code opens it.
"""

import inspect
import json
import os
import sys
from functools import cache
from pathlib import Path
from typing import Any

from metisfl.text import listed
from metisfl.variables import LearnerVariable
from metisfl_learner.learner import LearnerContext


def watch() -> set[str]:
    """Begin to note which of the unlisted files are read. Returns the names of those read so far."""
    return _read_files(os.environ.get(LearnerVariable.UNLISTED_FILES, "{}"))


def warn_if_read(context: LearnerContext) -> None:
    """Warn of all unlisted files that have been read. After the constructor, these may be data."""
    if all(name.endswith(".py") for name in watch()):
        warn_if_imported(context)
    else:
        context.warn(
            "FileNotListed",
            f"the code reads {listed(sorted(watch()))}, of which the run keeps no copy; list what the model needs in "
            "learner.files, and keep data in a folder `data`",
        )


def warn_if_imported(context: LearnerContext) -> None:
    if problem := module_problem():
        context.warn("FileNotListed", problem)


def module_problem() -> str:
    """Return the warning about the unlisted modules that have been used so far, or an empty text."""
    if modules := sorted(name for name in watch() if name.endswith(".py")):
        return (
            f"the code uses {listed(modules)}, which the run does not keep, and pods and sites do not get; list "
            "modules in learner.files if they are imported by a computed name or through sys.path"
        )
    return ""


@cache
def _read_files(variable: str) -> set[str]:
    """Add the audit hook once, because Python cannot remove it."""
    names = {path: name for name, path in json.loads(variable).items()}
    endings = tuple(Path(path).name for path in names)
    read: set[str] = set()

    def note(file: str) -> None:
        if file.endswith(endings) and (path := os.path.realpath(file)) in names:
            read.add(names[path])

    def hook(event: str, arguments: tuple[Any, ...]) -> None:
        if event == "open" and isinstance(arguments[0], str | os.PathLike) and not arguments[2] & os.O_WRONLY:
            note(os.fsdecode(arguments[0]))
        elif event == "exec":  # The source of a frozen or compiled module is not opened.
            note(getattr(arguments[0], "co_filename", ""))

    if names:
        for module in list(sys.modules.values()):  # A script may import this package last.
            note(str(inspect.getattr_static(module, "__file__", "")))
        sys.addaudithook(hook)
    return read
