"""Finds the folders that a server creates or clears when it starts. Clients may keep their state in those."""

import io
from collections import Counter
from collections.abc import Callable
from contextlib import redirect_stderr, redirect_stdout, suppress
from pathlib import Path


def paths_here() -> set[Path]:
    """Return the files and folders below the working directory."""
    return {path for path in Path().rglob("*") if "__pycache__" not in path.parts}


def prepared_folders(before: set[Path], start: Callable[[], object]) -> tuple[list[str], list[str]]:
    """Return the folders that each start of the server provides, and the outermost ones in which it deletes files.

    `before` has the paths from before its first start. It is started again, with a further file in each folder.
    """
    after = paths_here()
    markers = {folder / "metisfl-marker" for folder in (Path(), *filter(Path.is_dir, after))}
    for marker in markers:
        marker.touch()
    created = []
    # A server may refuse a folder that exists, or name a new one in each start.
    with suppress(Exception, SystemExit), redirect_stdout(io.StringIO()), redirect_stderr(io.StringIO()):
        start()
        new_parents = {path.parent for path in paths_here() - after if path.is_dir()}
        created = [path for path in after - before if path.is_dir() and path.parent not in new_parents]
    # A single file that the server deletes by name is its own, such as a log. Clients would have one each.
    deleted = Counter(path.parent for path in before if not path.exists())
    cleared = {marker.parent for marker in markers if not marker.exists() or deleted[marker.parent] > 1}
    for marker in markers:
        marker.unlink(missing_ok=True)
    return sorted(map(str, created)), sorted(f"{path}/" for path in cleared if cleared.isdisjoint(path.parents))
