"""Names the files of today that a run's code reads.

Python's audit events show each file that is opened, also by a library such as NumPy, unless compiled code opens it.
"""

import os
import sys
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path
from types import CodeType
from typing import Any

from metisfl.project.file_rules import SETTINGS_SUFFIXES
from metisfl.user_code.code_digest import INSTALL_FOLDERS
from metisfl_driver.prediction import Notify

_MOST_NAMED = 5
_METADATA = (".egg-info", ".dist-info")
_SYSTEM_FOLDERS = (
    "/etc/",
    "/proc/",
    "/sys/",
    "/usr/lib/",
    "/usr/share/",
    f"{sys.prefix}/bin/",
    f"{sys.prefix}/lib/",
    f"{sys.base_prefix}/lib/",
)

_applied: list[FileReads] = []
"""The innermost of these gets the audit events."""


@dataclass
class FileReads:
    """Says what happens when code reads a file. All paths are absolute, and all but `data` are free of links."""

    notify: Notify
    data: Collection[Path] = ()
    """The files and folders to predict, which are not named."""

    expected: set[Path] = field(default_factory=set)
    """Further files and folders that are not named, such as those of the run."""

    copies: dict[Path, bytes] = field(default_factory=dict)
    """What the run has kept of each of these files."""

    watched: Sequence[Path] = ()
    """Folders in which files of any type are named. Elsewhere, only settings files are."""

    projects: Sequence[Path] = ()
    """Folders in which imported modules are named."""

    _named: set[Path] = field(default_factory=set)

    @contextmanager
    def applied(self) -> Iterator[None]:
        _listen_to_audit_events()
        _applied.append(self)
        try:
            yield
        finally:
            _applied.pop()

    def on_read(self, name: str) -> None:
        """Name a file that is about to be read, if the model may depend on it. Raises OSError."""
        file = self._file_of_today(name)
        if file is None or file.suffix in (".py", ".pyc") or not os.access(file, os.R_OK) or file.is_dir():
            return
        if file in self.copies:
            kept = self.copies[file]
            self.expected.add(file)  # Reading it is an event too.
            if file.read_bytes() != kept:
                self._name(file, f"warning: the code reads today's {file}, which differs from the run's copy")
            return
        within = next((file.relative_to(folder) for folder in self.watched if file.is_relative_to(folder)), None)
        is_of_tool = any(part.startswith(".") or part.endswith(_METADATA) for part in (within or file).parts)
        if not is_of_tool and (within is not None or file.suffix in SETTINGS_SUFFIXES):
            self._name_missing_copy(file)

    def on_import(self, name: str) -> None:
        """Name the file of a module that is being imported, if it belongs to a project. Raises OSError."""
        file = self._file_of_today(name) if name.endswith(".py") else None
        if file is None or any(part == "metisfl" or part.startswith("metisfl_") for part in file.parent.parts):
            return
        if any(map(file.is_relative_to, self.projects)):
            self._name_missing_copy(file)

    def _file_of_today(self, name: str) -> Path | None:
        """Return the path of a file without links, or None if it is installed, expected or to be predicted."""
        opened = absolute_path(name)
        if is_installed(opened) or any(path in self.data for path in (opened, *opened.parents)):
            return None
        file = Path(os.path.realpath(opened))
        return None if is_installed(file) or not self.expected.isdisjoint([file, *file.parents]) else file

    def _name_missing_copy(self, file: Path) -> None:
        # With the time, a loaded model's next process warns again if the file has changed meanwhile.
        changed = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(file.stat().st_mtime))
        self._name(
            file,
            f"note: using today's {file}, because the run has no copy of it; if the model depends on it, it "
            f"must be as it was in training (it was last changed on {changed})",
        )

    def _name(self, file: Path, line: str) -> None:
        if file not in self._named and len(self._named) < _MOST_NAMED:
            self._named.add(file)
            self.notify(line)


@cache
def _listen_to_audit_events() -> None:
    """Add the audit hook once. Python cannot remove it, so it does nothing unless a FileReads is applied."""

    def hook(event: str, arguments: tuple[Any, ...]) -> None:
        if event not in ("open", "exec") or not _applied:
            return
        with suppress(OSError, IndexError):  # Another thread may have left the block.
            match event, arguments:
                case "open", (str() | os.PathLike() as name, _, flags) if not flags & (os.O_WRONLY | os.O_RDWR):
                    _applied[-1].on_read(os.fsdecode(name))
                case "exec", (CodeType() as code,):
                    _applied[-1].on_import(code.co_filename)

    sys.addaudithook(hook)


def absolute_path(path: str | os.PathLike[str]) -> Path:
    """Return a path from the root, without `..`. Unlike `Path.resolve`, this keeps links."""
    return Path(os.path.abspath(path))  # noqa: PTH100


def is_installed(file: Path) -> bool:
    """Return whether a file belongs to the system, to Python or to an installed package."""
    return any(part in INSTALL_FOLDERS for part in file.parts) or f"{file}/".startswith(_SYSTEM_FOLDERS)
