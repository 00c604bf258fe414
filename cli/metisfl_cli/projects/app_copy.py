"""Copies the folder of an app, so that nothing that runs in the copy can write to the original.

A copy has no links, because a program writes through them. It has the files that they lead to instead.
"""

import shutil
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from metisfl.project.file_rules import Reason, is_tool_path
from metisfl_driver.submission.files import select


@dataclass(frozen=True)
class AppFiles:
    """The files and folders of an app, by their paths in `root`. Its methods raise OSError."""

    root: Path
    names: list[Path]
    """All that the app may use. Each folder comes before its content."""

    left_out: dict[str, Reason]
    """Why `metisfl submit` would not send a file or folder."""

    @classmethod
    def of(cls, root: Path) -> AppFiles:
        names = [path.relative_to(root) for path in _below(root, {root})]
        left_out = {name.rstrip("/"): reason for name, reason in select(root).left_out.items()}
        return cls(root, names, left_out)

    @property
    def size(self) -> int:
        """The size of all files in bytes."""
        return sum((self.root / name).stat().st_size for name in self.names if (self.root / name).is_file())

    @property
    def settings(self) -> list[str]:
        """The names of the app's settings files. Types that often have data or results do not count."""
        unlisted = (name for name, reason in self.left_out.items() if reason is Reason.NOT_LISTED)
        return ["pyproject.toml", *(name for name in unlisted if not name.endswith((".json", ".txt", ".sql")))]

    def for_project(self) -> AppFiles:
        """Return these files without hidden ones, notes and the output of runs. The folders of logs stay."""
        unwanted = (Reason.NOT_NEEDED, Reason.RUN, Reason.SITE)
        dropped = {Path(name) for name, reason in self.left_out.items() if reason in unwanted}
        dropped.update(name for name in self.names if name.name.startswith("."))
        names = [name for name in self.names if dropped.isdisjoint([name, *name.parents])]
        return AppFiles(self.root, names, self.left_out)

    def gitignore(self) -> str:
        """Return the lines of a .gitignore for the copies that would be submitted although their originals are not."""
        lines = []
        for name, reason in self.left_out.items():
            if reason in (Reason.IGNORED, Reason.LINK) and not name.endswith((".py", ".toml")):
                escaped = "".join(f"\\{character}" if character in "\\*?[] " else character for character in name)
                lines.append(f"/{escaped}\n")
        return "".join(lines)

    def copy_to(self, folder: Path) -> None:
        for name in self.names:
            if (self.root / name).is_dir():
                (folder / name).mkdir(exist_ok=True)
            else:
                shutil.copyfile(self.root / name, folder / name)
                # The copy of a private file stays private, and that of a read-only file can be edited.
                (folder / name).chmod((self.root / name).stat().st_mode & 0o777 | 0o200)


def with_relative_paths(config: Mapping[str, Any], root: Path) -> dict[str, Any]:
    """Return the settings, with each absolute path into `root` made relative, so that it names the copy."""
    relative = dict(config)
    for name, value in config.items():
        if isinstance(value, str) and value.startswith("/") and Path(value).resolve().is_relative_to(root):
            ending = "/" if value.endswith("/") else ""
            relative[name] = f"{Path(value).resolve().relative_to(root)}{ending}"
    return relative


def _below(folder: Path, entered: set[Path]) -> Iterator[Path]:
    """Yield the files and folders below `folder`, except for repositories, caches and environments.

    It follows links, unless they lead back to one of the folders `entered`.
    """
    for path in sorted(folder.iterdir()):
        if path.is_file():
            yield path
        elif path.is_dir() and not is_tool_path(path):
            target = path.resolve()
            if not any(each.is_relative_to(target) for each in entered):
                yield path
                yield from _below(path, {*entered, target})
