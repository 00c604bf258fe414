"""The order in which learners search for modules: the standard library, the user's folders, then installed packages.

Python itself searches the folders of PYTHONPATH first, so a user's `random.py` would replace the standard module.
"""

# Only import modules that Python has already imported, because the standard library may not come first yet.
import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path


def python_path(folders: Iterable[Path], inherited: str | None, entrypoint: str) -> str:
    """PYTHONPATH for a learner whose code is in `folders`, followed by the previous value of PYTHONPATH."""
    folders = list(folders)
    # Python imports some of its modules before the learner can put the standard library first.
    entries = []
    if any(map(_shadows_standard_module, folders)) and not _is_standard(entrypoint):
        entries += _standard_library()
    entries += [str(folder) for folder in folders]
    if inherited:
        entries.append(inherited)
    return os.pathsep.join(entries)


def put_standard_library_first(entrypoint: str) -> None:
    """Move the standard library to the front of `sys.path`, for learners whose PYTHONPATH was set by others."""
    if not _is_standard(entrypoint):
        standard = _standard_library()
        sys.path[:] = [*standard, *(entry for entry in sys.path if entry not in standard)]


def _standard_library() -> list[str]:
    """Return the entries of `sys.path` that hold the standard library."""
    folder = os.path.dirname(os.__file__)  # noqa: PTH120
    return [entry for entry in sys.path if entry in (folder, os.path.join(folder, "lib-dynload"))]  # noqa: PTH118


def _shadows_standard_module(folder: Path) -> bool:
    """Return whether the folder has a file or subfolder that is named like a module of the standard library."""
    try:
        return any(_is_standard(entry.name) for entry in folder.iterdir())
    except OSError:
        return False


def _is_standard(name: str) -> bool:
    """Return whether a file or an entrypoint is named like a module of the standard library.

    If an entrypoint is, it refers to the user's module, so the standard library must not come first.
    """
    return name.replace(":", ".").partition(".")[0] in sys.stdlib_module_names
