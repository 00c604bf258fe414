"""A working folder in which relative paths lead to the run's settings files, whichever library opens them.

It lies in a mirror of the file system. The mirror has real folders on the way to the working folder and to each
replaced file. Everything else is a link, so code finds all other files where they were. What the code creates in one of
the real folders is moved to its proper place at the end.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator, Mapping, Set
from contextlib import chdir, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from metisfl_driver.prediction.reads import FileReads


@contextmanager
def working_folder(reads: FileReads, parameters: Mapping[str, str]) -> Iterator[dict[str, str]]:
    """Change into the mirror of the working folder, if the run has settings files. Only a process that belongs to the
    project may call this.

    Yields the parameters, of which those that lead to a replaced file now point into the mirror.
    """
    if not reads.replacements:
        yield dict(parameters)
        return
    with TemporaryDirectory(prefix="metisfl-mirror-") as name:
        reads.mirror = mirror = Path(name).resolve()

        def mirrored(path: Path) -> Path:
            return mirror / path.relative_to(path.anchor)

        folder = mirrored(Path.cwd())
        folder.mkdir(parents=True, exist_ok=True)
        for path, kept in reads.replacements.items():
            mirrored(path).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(kept, mirrored(path))
            reads.expected.add(mirrored(path))
        own = set(mirror.rglob("*"))
        link_missing(Path(mirror.anchor), mirror)

        # A value such as "/" is hardly meant as a path.
        leading = {each for path in reads.replacements for each in (path, *path.parents[:-1])}
        redirected = {key: f"{mirror}{value}" for key, value in parameters.items() if Path(value) in leading}
        try:
            with chdir(folder):
                yield {**parameters, **redirected}
        finally:
            _move_created(mirror, Path(mirror.anchor), own, reads)


def _move_created(source: Path, target: Path, own: Set[Path], reads: FileReads) -> None:
    """Move the files and folders that are neither links nor the mirror's `own` from `source` to `target`."""
    for place in list(source.iterdir()):
        if place in own:
            if place.is_dir():
                _move_created(place, target / place.name, own, reads)
        elif not place.is_symlink():
            try:
                shutil.move(place, target / place.name)
            except OSError as error:
                reads.notify(f"warning: the model's code wrote {target / place.name}, which cannot be kept: {error}")


def link_missing(source: Path, target: Path) -> None:
    """Add links to `target` for all that only `source` has, so that code finds the files that lay beside it."""
    for place in list(target.iterdir()):
        if place.is_dir() and not place.is_symlink():
            link_missing(source / place.name, place)
    # The source may be missing or unreadable, and Windows may not allow links. The code may not need them.
    with suppress(OSError):
        for entry in source.iterdir():
            if entry.name != "__pycache__":
                with suppress(FileExistsError):
                    (target / entry.name).symlink_to(entry)
