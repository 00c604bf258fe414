"""Reads and writes the state directories of clients."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path

_UNFINISHED = ".unfinished"


def read_state(folder: Path) -> dict[str, bytes]:
    """All files by relative path; empty if the folder does not exist. Raises OSError."""
    files = (Path(parent, name) for parent, _, names in os.walk(folder) for name in names if name != _UNFINISHED)
    return {str(file.relative_to(folder)): file.read_bytes() for file in files}


def write_state(folder: Path, state: Mapping[str, bytes], before: Mapping[str, bytes]) -> None:
    """Change the files from `before` to `state`. Files are replaced as a whole, and old ones are removed last, so a
    killed simulation leaves what a killed learner could. Raises OSError."""
    for name, content in state.items():
        if before.get(name) != content:
            file = folder / name
            file.parent.mkdir(parents=True, exist_ok=True)
            (folder / _UNFINISHED).write_bytes(content)
            (folder / _UNFINISHED).replace(file)
    for name in before.keys() - state.keys():
        (folder / name).unlink(missing_ok=True)
