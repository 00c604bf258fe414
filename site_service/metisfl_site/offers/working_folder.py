"""The folder in which a study runs. It lasts over restarts, so that a script finds its checkpoints again.

`code/` has exactly the approved files. Scripts read settings and write results beside their own file, so they run in
`work/`, where each start puts a fresh copy of these files. A study can leave links there, and none is followed.
"""

import os
import shutil
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

from metisfl_site.offers.format.code import unpack

CODE = "code"
WORK = "work"


def prepare(place: Path, files: Mapping[str, bytes]) -> None:
    """Replace the code in a study's folder, and keep what the study has saved. Raises OSError."""
    code = place / CODE
    work = place / WORK
    if folder_of(place) == code:
        code.rename(work)
    _make_folder(work)
    for file in _files(code):
        _clear(work, file.relative_to(code))
    unpack(files, code)
    for name, content in files.items():
        _clear(work, Path(name))
        (work / name).write_bytes(content)


def folder_of(place: Path) -> Path:
    """The folder in which the study has run. Before release 0.5.0, that was the folder of its code."""
    if _is_folder(place / CODE) and not os.path.lexists(place / WORK):
        return place / CODE
    return place / WORK


def saved(place: Path, code: Collection[str]) -> set[Path]:
    """Return the top-level entries of the working folder that are or contain files not named in `code`."""
    work = folder_of(place)
    names = (file.relative_to(work) for file in _files(work))
    return {work / name.parts[0] for name in names if name.as_posix() not in code}


def remove(path: Path) -> None:
    """Remove a file, a link or a folder, if it exists. Raises OSError."""
    if _is_folder(path):
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


def _files(folder: Path) -> Iterator[Path]:
    if _is_folder(folder):
        for parent, _, names in os.walk(folder):
            yield from (Path(parent, name) for name in names)


def _clear(work: Path, name: Path) -> None:
    """Remove whatever has this name, and make its parents real folders."""
    for parent in reversed(name.parents):
        _make_folder(work / parent)
    remove(work / name)


def _make_folder(path: Path) -> None:
    if not _is_folder(path):
        path.unlink(missing_ok=True)
        path.mkdir()


def _is_folder(path: Path) -> bool:
    return path.is_dir() and not path.is_symlink()
