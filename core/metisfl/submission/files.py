"""Selects the files of a project that are sent to a cluster.

Only code and small settings files are sent by default. Everyone who can read ConfigMaps in the namespace can read them,
so a file of an unknown type counts as data.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path

from pathspec import GitIgnoreSpec

from metisfl.local.definition import RUNS
from metisfl.local.folder.marker import RunIdentity
from metisfl.local.folder.run_folder import RunFolder
from metisfl.submission import SubmissionError

MAX_SETTINGS_BYTES = 100_000
"""Larger files of the same types usually contain data."""

_SETTINGS = {".json", ".yaml", ".yml", ".toml", ".ini", ".cfg", ".conf", ".txt", ".j2", ".jinja", ".sql"}
_NOT_NEEDED = {".md", ".rst", ".ipynb", ".pyc", ".lock", ".log"}
_DATA_FOLDERS = {"data", "dataset", "datasets"}
_GENERATED_FOLDERS = re.compile(r"__pycache__|node_modules|.*\.egg-info")
_KEY_NAMES = re.compile(
    r".*\.(pem|key|p12|pfx|jks|env)|id_(rsa|ecdsa|ed25519).*|"
    r"(.*[-_.])?(secrets?|credentials?|tokens?|passwords?|api[-_]?keys?|kubeconfig)([-_.].*)?",
    re.IGNORECASE,
)
_KEY_CONTENT = re.compile(
    rb"PRIVATE KEY-----|client-key-data|aws_secret_access_key\s*=\s*\w{20}|(?m:^kind: Secret\s*$)"
)


class Reason(StrEnum):
    """Why a file or folder is not sent."""

    DATA = "data, or a file of an unknown type"
    KEY = "may contain a key or password"
    RUN = "output of a run"
    IGNORED = "in .gitignore"
    LINK = "link to a folder, or out of the project"
    NOT_NEEDED = "not needed by learners"


@dataclass
class Selection:
    """Paths are relative to the project, with slashes. Those of folders end with one."""

    sent: dict[str, Path] = field(default_factory=dict)
    left_out: dict[str, Reason] = field(default_factory=dict)


_Ignores = Sequence[tuple[Path, GitIgnoreSpec]]
"""The patterns of .gitignore files with their folders, outermost first."""


def select(folder: Path, include: Sequence[str] = ()) -> Selection:
    """`include`: paths or glob patterns relative to `folder`, which are sent in any case. Raises SubmissionError and
    OSError."""
    folder, selection = folder.resolve(), Selection()
    for path, reason in _walk(folder, folder, _ignores_above(folder)):
        name = path.relative_to(folder).as_posix()
        if reason is None:
            selection.sent[name] = path
        else:
            selection.left_out[f"{name}/" if path.is_dir() else name] = reason
    for pattern in include:
        for path in _named(folder, pattern):
            name = path.relative_to(folder).as_posix()
            selection.sent[name] = path
            selection.left_out.pop(name, None)
            for parent in Path(name).parents:
                selection.left_out.pop(f"{parent.as_posix()}/", None)
    return selection


def _walk(root: Path, folder: Path, ignores: _Ignores) -> Iterator[tuple[Path, Reason | None]]:
    ignores = [*ignores, *_ignores_in(folder)]
    for path in sorted(folder.iterdir()):
        if _is_of_tools(path):
            continue
        if path.is_symlink() and not (path.is_file() and path.resolve().is_relative_to(root)):
            yield path, Reason.LINK
        elif _is_ignored(path, ignores):
            yield path, Reason.IGNORED
        elif not path.is_dir():
            yield path, _reason_against(path, root)
        elif _is_of_runs(path):
            yield path, Reason.RUN
        else:
            yield from _walk(root, path, ignores)


def _is_of_tools(path: Path) -> bool:
    """Hidden files, caches and environments, which are not even listed."""
    environment = (path / "pyvenv.cfg").exists() or (path / "conda-meta").exists()
    return path.name.startswith(".") or bool(_GENERATED_FOLDERS.fullmatch(path.name)) or environment


def _is_of_runs(folder: Path) -> bool:
    """Results that were downloaded from a cluster have no marker."""
    results = RunFolder(folder)
    has_results = results.summary.exists() and results.report.exists()
    return folder.name == RUNS.name or has_results or RunIdentity.of(folder) is not None


def _reason_against(path: Path, root: Path) -> Reason | None:
    suffix = path.suffix.lower()
    if not path.is_file() or suffix in _NOT_NEEDED or path.name in ("Dockerfile", "Makefile", "LICENSE"):
        return Reason.NOT_NEEDED
    if suffix != ".py":
        if _KEY_NAMES.fullmatch(path.name):
            return Reason.KEY
        among_data = any(part.lower() in _DATA_FOLDERS for part in path.parent.relative_to(root).parts)
        if suffix not in _SETTINGS or among_data or path.stat().st_size > MAX_SETTINGS_BYTES:
            return Reason.DATA
    return Reason.KEY if _KEY_CONTENT.search(path.read_bytes()) else None


def _named(folder: Path, pattern: str) -> list[Path]:
    """The files that a pattern names, also those in folders."""
    relative = Path(pattern).resolve().relative_to(folder) if _is_inside(pattern, folder) else Path(pattern)
    if relative.is_absolute() or ".." in relative.parts or not relative.parts:
        raise SubmissionError(f"--include {pattern}: name a file or folder inside of {folder}")
    found = [folder / relative] if (folder / relative).exists() else folder.glob(relative.as_posix())
    files = [each for path in found for each in ([path] if path.is_file() else path.rglob("*")) if each.is_file()]
    if not files:
        raise SubmissionError(f"--include {pattern}: there is no such file in {folder}")
    return files


def _is_inside(pattern: str, folder: Path) -> bool:
    """Whether the pattern is a path from the working directory into the project, as a shell completes it."""
    path = Path(pattern)
    from_project = not path.is_absolute() and (folder / path).exists()
    return not from_project and path.exists() and path.resolve().is_relative_to(folder)


def _ignores_in(folder: Path) -> _Ignores:
    file = folder / ".gitignore"
    if not file.is_file():
        return []
    return [(folder, GitIgnoreSpec.from_lines(file.read_text(encoding="utf-8-sig", errors="replace").splitlines()))]


def _ignores_above(folder: Path) -> _Ignores:
    """Those of the repository that the project is a part of, unless they ignore the whole project."""
    top = next((each for each in (folder, *folder.parents) if (each / ".git").exists()), folder)
    found = [each for parent in reversed(folder.parents) if parent.is_relative_to(top) for each in _ignores_in(parent)]
    return [] if _is_ignored(folder, found) else found


def _is_ignored(path: Path, ignores: _Ignores) -> bool:
    """The innermost file with a matching pattern decides."""
    for base, patterns in reversed(ignores):
        ignored = patterns.check_file(path.relative_to(base).as_posix() + ("/" if path.is_dir() else "")).include
        if ignored is not None:
            return bool(ignored)
    return False
