"""The files of a learner class that was given to `metisfl.run`. A run's folder keeps them.

The pickle has the class's bytecode, which would crash another version of Python. So it ends with a mark of its own.
"""

import pickletools
import re
import sys
from pathlib import Path

MODULE = "given_learner"
PICKLE = f"{MODULE}.pickle"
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


def is_for_another_python(folder: Path) -> bool:
    """Return whether a folder has a class that this Python cannot run."""
    if not (folder / PICKLE).exists():
        return False
    content = (folder / PICKLE).read_bytes()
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
