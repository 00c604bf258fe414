"""Names the files of today that a run's code reads, and gives that code the run's settings files.

Python's audit events show each file that is opened, also by a library such as NumPy, unless compiled code opens it.

Code can find a settings file by a path that leads into neither the run's copy nor its `working_folder`. For such
paths, `open` and `os.stat` are replaced while the code runs. That has no effect on a library with its own way to open
files.
"""

from __future__ import annotations

import builtins
import io
import os
import sys
import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager, nullcontext, suppress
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
    f"{sys.prefix}/lib/",
    f"{sys.base_prefix}/lib/",
)

_applied: list[FileReads] = []
"""The innermost of these gets the audit events."""


@dataclass
class FileReads:
    """Says what happens when code reads a file. All paths are absolute."""

    notify: Notify
    data: Collection[Path] = ()
    """The files and folders to predict, which are neither replaced nor named."""

    expected: set[Path] = field(default_factory=set)
    """Further files and folders that are neither replaced nor named, such as those of the run."""

    replacements: dict[Path, Path] = field(default_factory=dict)
    """The file to read in place of each of these."""

    watched: Sequence[Path] = ()
    """Folders in which files of any type are named. Elsewhere, only settings files are."""

    projects: Sequence[Path] = ()
    """Folders in which imported modules are named."""

    mirror: Path | None = None
    """The folder that stands for the root of the file system in the `working_folder`."""

    _named: set[Path] = field(default_factory=set)

    @contextmanager
    def applied(self) -> Iterator[None]:
        _listen_to_audit_events()
        _applied.append(self)
        try:
            with self._replacing() if self.replacements else nullcontext():
                yield
        finally:
            _applied.pop()

    @contextmanager
    def _replacing(self) -> Iterator[None]:
        real_open, real_io_open, real_stat = builtins.open, io.open, os.stat
        is_active = True

        def replaced(file: Any) -> Path | None:
            if not is_active or not isinstance(file, str | os.PathLike):
                return None
            path = absolute_path(os.fsdecode(file))
            return path if path in self.replacements and not self._is_expected(path) else None

        def opening(file: Any, mode: str = "r", *arguments: Any, **options: Any) -> Any:
            if path := replaced(file):
                if mode.strip("bt") == "r":
                    file = self.replacements[path]
                else:
                    del self.replacements[path]  # The program may read again what it writes.
            return real_open(file, mode, *arguments, **options)

        def stat(path: Any, **options: Any) -> os.stat_result:
            if options.get("dir_fd") is None and (absolute := replaced(path)):
                path = self.replacements[absolute]
            return real_stat(path, **options)

        builtins.open, io.open, os.stat = opening, opening, stat
        try:
            yield
        finally:
            is_active = False  # A module that was imported in the block may have kept these functions.
            builtins.open, io.open, os.stat = real_open, real_io_open, real_stat

    def on_read(self, name: str) -> None:
        """Name a file that is about to be read, if the model may depend on it. Raises OSError."""
        file = self._file_of_today(name)
        if file is None or file.suffix in (".py", ".pyc") or not os.access(file, os.R_OK) or file.is_dir():
            return
        if file in self.replacements:
            self._name(
                file,
                f"warning: a library reads today's {file} instead of the run's copy; if they differ, the results are "
                "wrong",
            )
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
        """Return the absolute path of a file, or None if it is installed or expected."""
        file = absolute_path(name)
        if is_installed(file) or self._is_expected(file):
            return None
        if self.mirror is not None and file.is_relative_to(self.mirror):
            return self._file_of_today(os.path.join(file.anchor, file.relative_to(self.mirror)))  # noqa: PTH118
        return file

    def _is_expected(self, file: Path) -> bool:
        return any(path in self.expected or path in self.data for path in (file, *file.parents))

    def _name_missing_copy(self, file: Path) -> None:
        # With the time, a loaded model's next process warns again if the file has changed meanwhile.
        changed = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(file.stat().st_mtime))
        self._name(
            file,
            f"note: using today's {file.resolve()}, because the run has no copy of it; if the model depends on it, it "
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
    """Return a path from the root, without `..`. Unlike `Path.resolve`, this does not call `os.stat`."""
    return Path(os.path.abspath(path))  # noqa: PTH100


def is_installed(file: Path) -> bool:
    """Return whether a file belongs to the system, to Python or to an installed package."""
    return any(part in INSTALL_FOLDERS for part in file.parts) or f"{file}/".startswith(_SYSTEM_FOLDERS)
