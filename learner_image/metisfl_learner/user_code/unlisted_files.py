"""Names the files that a learner's code reads while it builds the model, although the run keeps no copy of them.

Python's audit events show each file that is opened, also by a library such as NumPy, unless compiled code opens it.
"""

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
    if read := watch():
        context.warn(
            "FileNotListed",
            f"the code reads {listed(sorted(read))}, of which the run keeps no copy; list what the model needs in "
            "learner.files, and keep data in a folder `data`",
        )


@cache
def _read_files(variable: str) -> set[str]:
    """Add the audit hook once, because Python cannot remove it. Most projects need none."""
    names = {path: name for name, path in json.loads(variable).items()}
    endings = tuple(Path(path).name for path in names)
    read: set[str] = set()

    def hook(event: str, arguments: tuple[Any, ...]) -> None:
        if event == "open" and isinstance(arguments[0], str | os.PathLike) and not arguments[2] & os.O_WRONLY:
            file = os.fsdecode(arguments[0])
            if file.endswith(endings) and (path := os.path.realpath(file)) in names:
                read.add(names[path])

    if names:
        sys.addaudithook(hook)
    return read
