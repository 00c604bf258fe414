"""Reads and writes the state directories of clients."""

import os
import shutil
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from itertools import count
from pathlib import Path

from metisfl.host.files import renaming

_UNFINISHED = ".unfinished"


def read_state(folder: Path) -> dict[str, bytes]:
    """Return the content of all files in a state directory, by relative path.

    The result is empty if the folder does not exist. Raises OSError.
    """
    # Most clients have no state, which is found out much faster than by a walk.
    if _is_empty(folder):
        return {}
    files = (Path(parent, name) for parent, _, names in os.walk(folder) for name in names if name != _UNFINISHED)
    return {str(file.relative_to(folder)): file.read_bytes() for file in files}


def _is_empty(folder: Path) -> bool:
    try:
        return not os.listdir(folder)  # noqa: PTH208
    except FileNotFoundError:
        return True


def write_state(folder: Path, state: Mapping[str, bytes], before: Mapping[str, bytes]) -> None:
    """Change the files from `before` to `state`. Files are replaced as a whole, and old ones are removed last, so a
    killed simulation leaves what a killed learner could. Raises OSError."""
    for name, content in state.items():
        if before.get(name) != content:
            file = folder / name
            file.parent.mkdir(parents=True, exist_ok=True)
            unfinished = folder / _UNFINISHED
            with renaming(unfinished, file):
                unfinished.write_bytes(content)
    for name in before.keys() - state.keys():
        (folder / name).unlink(missing_ok=True)


class StateDirectories:
    """Temporary state directories in a worker's folder. Removing a directory can take a millisecond, so empty ones are
    used again. Each use has a new path, because the user's code may cache something by that path."""

    def __init__(self, parent: Path) -> None:
        self._paths = (parent / f"state-{number}" for number in count())
        self._empty: list[Path] = []

    @contextmanager
    def containing(self, state: Mapping[str, bytes]) -> Iterator[Path]:
        """Provide a temporary state directory that contains exactly the files in `state`. Raises OSError."""
        folder = next(self._paths)
        if self._empty:
            os.rename(self._empty.pop(), folder)  # noqa: PTH104 - Path.rename would parse the new path again
        else:
            folder.mkdir()
        try:
            write_state(folder, state, {})
            yield folder
        finally:
            if _is_empty(folder):
                self._empty.append(folder)
            else:
                shutil.rmtree(folder)
