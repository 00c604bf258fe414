"""The order in which learners search for modules: the standard library, the user's folders, then installed packages.

Python itself searches the folders of PYTHONPATH first, so a user's `random.py` would replace the standard module.
"""

from __future__ import annotations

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
    first = _standard_library() if any(map(_shadows, folders)) and not _is_standard(entrypoint) else []
    return os.pathsep.join([*first, *map(str, folders), *filter(None, [inherited])])


def put_standard_library_first(entrypoint: str) -> None:
    """For learners whose PYTHONPATH was set by others, as in a pod."""
    if not _is_standard(entrypoint):
        standard = _standard_library()
        sys.path[:] = [*standard, *(entry for entry in sys.path if entry not in standard)]


def _standard_library() -> list[str]:
    folder = os.path.dirname(os.__file__)  # noqa: PTH120
    return [entry for entry in sys.path if entry in (folder, os.path.join(folder, "lib-dynload"))]  # noqa: PTH118


def _shadows(folder: Path) -> bool:
    try:
        return any(_is_standard(entry.name) for entry in folder.iterdir())
    except OSError:
        return False


def _is_standard(name: str) -> bool:
    """Whether a file or an entrypoint has the name of a standard module. For an entrypoint, the user's module is
    meant."""
    return name.replace(":", ".").partition(".")[0] in sys.stdlib_module_names
