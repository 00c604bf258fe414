"""Gives a run's code the run's settings files, and names the other files that it reads.

Code finds a settings file by a path from the working folder, or in a parameter. Neither leads into the run's copy, and
the working folder belongs to the calling program. So `open` and `os.stat` are replaced while the code runs. Libraries
that read files without Python's `open` are not affected.
"""

from __future__ import annotations

import builtins
import io
import os
import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from metisfl.project.file_rules import SETTINGS_SUFFIXES
from metisfl.user_code.code_digest import INSTALL_FOLDERS
from metisfl_driver.prediction import Notify

_MOST_NAMED = 5
_SYSTEM_FOLDERS = ("/etc", "/proc", "/sys", "/usr/lib", "/usr/share", f"{sys.prefix}/lib", f"{sys.base_prefix}/lib")


@dataclass
class FileReads:
    """Says what happens when code reads a file. All paths are absolute."""

    notify: Notify
    replacements: dict[Path, Path] = field(default_factory=dict)
    """The file to read in place of each of these."""

    expected: list[Path] = field(default_factory=list)
    """Files and folders that are neither replaced nor named, such as the data to predict."""

    watched: Sequence[Path] = ()
    """Folders in which files of any type are named. Elsewhere, only settings files are."""

    _named: set[Path] = field(default_factory=set)
    _is_active: bool = False

    @contextmanager
    def applied(self) -> Iterator[None]:
        real_open, real_io_open, real_stat = builtins.open, io.open, os.stat

        def opening(file: Any, mode: str = "r", *arguments: Any, **options: Any) -> Any:
            path = self._path_of(file)
            if path is None or mode.strip("bt") != "r":
                self.replacements.pop(path or Path(), None)  # The program may read again what it writes.
                return real_open(file, mode, *arguments, **options)
            opened = real_open(self.replacements.get(path, file), mode, *arguments, **options)
            if path not in self.replacements and self._may_affect_model(path):
                self.name(path)
            return opened

        def stat(path: Any, **options: Any) -> os.stat_result:
            if self.replacements and options.get("dir_fd") is None and (absolute := self._path_of(path)):
                path = self.replacements.get(absolute, path)
            return real_stat(path, **options)

        builtins.open, io.open, os.stat = opening, opening, stat
        self._is_active = True
        try:
            yield
        finally:
            self._is_active = False  # A module that was imported in the block may have kept these functions.
            builtins.open, io.open, os.stat = real_open, real_io_open, real_stat

    def name(self, file: Path) -> None:
        """Say that today's file is used."""
        if file not in self._named and len(self._named) < _MOST_NAMED:
            self._named.add(file)
            self.notify(
                f"note: using today's {file.resolve()}, because the run has no copy of it; if the model depends on "
                "it, it must be as it was in training"
            )

    def _path_of(self, file: Any) -> Path | None:
        """Return the absolute path for an argument of `open`, or None if the call is simply passed on."""
        if not self._is_active or not isinstance(file, str | os.PathLike):
            return None
        path = absolute_path(os.fsdecode(file))
        return None if any(map(path.is_relative_to, self.expected)) else path

    def _may_affect_model(self, file: Path) -> bool:
        if is_installed(file) or file.suffix in (".py", ".pyc"):
            return False
        within = next((file.relative_to(folder) for folder in self.watched if file.is_relative_to(folder)), None)
        is_of_tool = any(part.startswith(".") or part.endswith(".egg-info") for part in (within or file).parts)
        return not is_of_tool and (within is not None or file.suffix in SETTINGS_SUFFIXES)


def absolute_path(path: str | os.PathLike[str]) -> Path:
    """Return a path from the root, without `..`. Unlike `Path.resolve`, this does not call `os.stat`."""
    return Path(os.path.abspath(path))  # noqa: PTH100


def is_installed(file: Path) -> bool:
    """Return whether a file belongs to the system, to Python or to an installed package."""
    return any(part in INSTALL_FOLDERS for part in file.parts) or any(map(file.is_relative_to, _SYSTEM_FOLDERS))
