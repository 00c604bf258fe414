"""A temporary folder that has frozen files in place of a project's own, and links to everything else.

The folders above the project get links too, so that a path such as `../data` leads where it did.
"""

import os
import shutil
from collections.abc import Callable, Iterator, Mapping, Set
from contextlib import contextmanager, suppress
from pathlib import Path

from metisfl.launcher.parent import temporary_folder


@contextmanager
def overlay(files: Mapping[str, bytes], project: Path, notify: Callable[[str], None]) -> Iterator[Path]:
    """Yield the folder that stands for `project`, which need not exist. Raises OSError.

    What the code creates there is moved to the project at the end.
    """
    project = project.resolve()
    anchor = Path(project.anchor)
    with temporary_folder("metisfl-code-") as scratch:
        top = scratch.resolve()
        folder = top / project.relative_to(anchor)
        folder.mkdir(parents=True, exist_ok=True)
        for file, content in files.items():
            (folder / file).parent.mkdir(parents=True, exist_ok=True)
            (folder / file).write_bytes(content)
            if os.access(project / file, os.X_OK):
                (folder / file).chmod(0o700)
        own = set(top.rglob("*"))
        link_missing(anchor, top)
        try:
            yield folder
        finally:
            _move_created(top, anchor, own, notify)


def link_missing(source: Path, target: Path) -> None:
    """Add links to `target` and its subfolders for all that only `source` has."""
    for place in list(target.iterdir()):
        if place.is_dir() and not place.is_symlink():
            link_missing(source / place.name, place)
    # The source may be missing or unreadable, and Windows may not allow links. The code may not need them.
    with suppress(OSError):
        for entry in source.iterdir():
            if entry.name != "__pycache__":
                with suppress(FileExistsError):
                    (target / entry.name).symlink_to(entry)


def _move_created(source: Path, target: Path, own: Set[Path], notify: Callable[[str], None]) -> None:
    """Move the files and folders that are neither links nor the overlay's `own` from `source` to `target`."""
    for place in list(source.iterdir()):
        destination = target / place.name
        if place.is_symlink() or place.name == "__pycache__":
            continue
        if place.is_dir() and (place in own or destination.is_dir()):
            _move_created(place, destination, own, notify)
        elif place not in own:
            try:
                shutil.move(place, destination)
            except OSError as error:
                notify(f"warning: the code wrote {destination}, which cannot be kept: {error}")
