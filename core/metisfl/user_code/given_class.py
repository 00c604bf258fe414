"""The files of a learner class that was given to `metisfl.run`. A run's folder keeps them.

A small module loads the class from a pickle, whose name has the class's digest. So an edited class is other code for
the run, and the module that a version keeps still finds the class that made it.

The pickle has the class's bytecode, which would crash another version of Python. So it ends with a mark of its own.
"""

import pickletools
import re
import sys
from pathlib import Path

MODULE = "given_learner"
PICKLES = f"{MODULE}*.pickle"
"""The pattern of the pickles' names. Those of releases up to 0.11.0 have no digest."""

MARK = f"cpython-{sys.version_info.major}{sys.version_info.minor}".encode()

FOR_ANOTHER_PYTHON = (
    f"the class was stored by another version of Python. To use the model, save the unchanged class as {MODULE}.py in "
    "the project's folder, and add --current-code or current_code=True. To train further, repeat the call of "
    "metisfl.run or metisfl.simulate with resume=True"
)

_STARTS = {b"cpython-314": rb"(?:..)*?\x80\x00[^\x00]", b"cpython-315": rb"(?:..)*?\x80\x00\x00"}
"""Matches bytecode up to the instruction RESUME, which has another number before 3.14, and a cache in 3.15."""


def is_entrypoint(entrypoint: str) -> bool:
    """Return whether an entrypoint names a given class."""
    return entrypoint.startswith(f"{MODULE}:")


def pickle_name(digest: str) -> str:
    return PICKLES.replace("*", f"-{digest}")


def is_for_another_python(folder: Path) -> bool:
    """Return whether the module in a folder loads a class that this Python cannot run."""
    module = folder / f"{MODULE}.py"
    source = module.read_bytes() if module.is_file() else b""
    file = next((file for file in folder.glob(PICKLES) if file.name.encode() in source), None)
    if file is None:
        return False
    content = file.read_bytes()
    if not content.endswith(b"."):
        return not content.endswith(MARK)

    # Releases up to 0.10.0 wrote no mark.
    if not (bytecode := _first_bytecode(content)):
        return False
    return MARK not in _STARTS or not re.match(_STARTS[MARK], bytecode, re.DOTALL)


def _first_bytecode(content: bytes) -> bytes | None:
    """Return the bytecode of a pickle's first function, which follows six numbers among the arguments of its code."""
    numbers = 0
    for operation, value, _ in pickletools.genops(content):
        if numbers >= 6 and isinstance(value, bytes):
            return value
        numbers = numbers + 1 if operation.name.startswith("BININT") else 0
    return None
