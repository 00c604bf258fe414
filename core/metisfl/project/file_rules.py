"""Tells a project's code and settings from its data and secrets, for what is sent to pods and sites or kept by a run.

Only the lists of packages are passed on by default. `listing` adds the imported modules and those of `learner.files`. A
file of an unknown type counts as data, unless it is listed by its own path.

A settings file also counts as data if it is below the path of a mounted volume, at the path that the learner parameter
`data` gives, or in a folder named `data`, `dataset` or `datasets`. The exception is a YAML file without a table in a
folder such as Hydra's `configs/data`.
"""

import os
import re
from collections.abc import Sequence
from enum import StrEnum
from pathlib import Path
from typing import TYPE_CHECKING

from metisfl.encryption.keys import contains_key
from metisfl.project import RUN_MARKER, RUNS_FOLDER
from metisfl.project.records import looks_like_records
from metisfl.project.remembering import remembered
from metisfl.sites import SITE_KEY, ledger
from metisfl.user_code.credentials import NO_SECRET, is_name_of_key, line_of_secret

if TYPE_CHECKING:
    from pathspec import GitIgnoreSpec

MAX_BYTES = 4 << 20
"""The size limit for the files that a run keeps. Larger code probably contains data."""

MAX_SETTINGS_BYTES = 100_000
"""Larger files of the same types usually contain data."""

SETTINGS_SUFFIXES = (".json", ".yaml", ".yml", ".toml", ".ini", ".cfg", ".conf", ".txt", ".j2", ".jinja", ".sql")
TABLE_SUFFIXES = {".parquet", ".feather", ".arrow", ".xlsx", ".xls", ".ods", ".dta", ".sav", ".sas7bdat", ".xpt", ".gz"}
"""Types of tables whose rows `has_records` cannot see."""

_NOT_NEEDED = {".md", ".rst", ".ipynb", ".pyc", ".lock", ".log"}
_FILES_OF_TOOLS = {"Dockerfile", "Makefile", "LICENSE"}
_DATA_FOLDERS = {"data", "dataset", "datasets"}
_SETTINGS_FOLDERS = {"conf", "config", "configs"}
_GENERATED_FOLDERS = re.compile(r"__pycache__|node_modules|.*\.egg-info")
_KEY_FOLDERS = {"secret", "secrets", "credentials", "keys"}
_FILES_OF_RUNS = (
    [RUN_MARKER],
    # Neither results that were downloaded from a cluster nor runs of release 0.1.0 have the marker.
    ["summary.json", "report.html"],
    ["federation.yaml", "api-token"],
    ["federation.yaml", "history.sqlite"],
)

_SEARCHED_BYTES = 1 << 20
_PARSED_BYTES = 10_000_000
"""How much of a file is checked for records: all that an offer can hold, as a cut document cannot be parsed."""


class Reason(StrEnum):
    """Why a file or folder is not sent."""

    DATA = "data, or a file of an unknown type"
    RECORDS = "looks like rows of a table"
    KEY = "may contain a key or password"
    RUN = "output of a run"
    SITE = "state directory of a site's learner"
    IGNORED = "in .gitignore"
    LINK = "link to a folder, or to a file that is not sent"
    NOT_NEEDED = "not needed by learners"
    NOT_LISTED = "not in learner.files"
    NOT_IMPORTED = "neither imported nor in learner.files"
    NOT_FOUND = "in learner.files, but not found"
    UNREADABLE = "not readable"
    TOO_MANY = "too many files"
    TOO_LARGE = f"beyond the limit of {MAX_BYTES >> 20} MiB"


Ignores = Sequence[tuple[Path, "GitIgnoreSpec"]]
"""The patterns of .gitignore files with their folders, outermost first."""


def reason_against(path: Path, root: Path, ignores: Ignores) -> Reason | None:
    """Return why a file or a whole folder of the project in `root` is left out by default, or None. Raises OSError."""
    if path.is_symlink() and not _leads_to_file_in(path, root):
        return Reason.LINK
    if _is_ignored(path, ignores):
        return Reason.IGNORED
    if not path.is_dir():
        return _reason_against_file(path, root)
    if not os.access(path, os.R_OK | os.X_OK):
        return Reason.UNREADABLE
    if path.name == RUNS_FOLDER or any(all((path / name).exists() for name in names) for names in _FILES_OF_RUNS):
        return Reason.RUN
    return Reason.SITE if (path / ledger.FILE).is_file() or (path / SITE_KEY).is_file() else None


def has_records(file: Path) -> bool:
    """Whether the file looks like the rows of a table. Raises OSError."""
    return looks_like_records(file.name, first_bytes(file, _PARSED_BYTES))


def _leads_to_file_in(link: Path, root: Path) -> bool:
    return link.is_file() and link.resolve().is_relative_to(root)


def is_tool_path(path: Path) -> bool:
    """Whether the path is a hidden file, a cache or an environment. These are not even listed as left out."""
    is_environment = (path / "pyvenv.cfg").exists() or (path / "conda-meta").exists()
    return path.name.startswith(".") or bool(_GENERATED_FOLDERS.fullmatch(path.name)) or is_environment


def _reason_against_file(path: Path, root: Path) -> Reason | None:
    """Return why a file is left out by default, or None if it is sent."""
    suffix = path.suffix.lower()
    if is_not_needed(path):
        return Reason.NOT_NEEDED
    if has_name_of_key(path, root):
        return Reason.KEY
    if suffix == ".py":
        return Reason.KEY if has_secret(path.name, first_bytes(path)) else Reason.NOT_IMPORTED
    if suffix not in SETTINGS_SUFFIXES or path.stat().st_size > MAX_SETTINGS_BYTES or is_in_data_folder(path, root):
        return Reason.DATA
    if has_secret(path.name, first_bytes(path)):
        return Reason.KEY
    return None if describes_packages(path) else Reason.NOT_LISTED


def is_not_needed(path: Path) -> bool:
    return not path.is_file() or path.suffix.lower() in _NOT_NEEDED or path.name in _FILES_OF_TOOLS


def describes_packages(path: Path) -> bool:
    """Whether pip or Flower read the file, so that it is sent without being listed."""
    return re.fullmatch(r"pyproject\.toml|(requirements|constraints).*\.txt", path.name) is not None


def is_of_metisfl(file: Path) -> bool:
    """Whether the file has a Federation, or another of MetisFL's objects. Raises OSError."""
    return file.suffix in (".yaml", ".yml") and b"metisfl.dev/" in first_bytes(file)


def is_in_data_folder(path: Path, root: Path) -> bool:
    """Whether a file counts as data, because of the name of a folder that it is in. Raises OSError."""
    suffix = path.suffix.lower()
    for folder in reversed(path.relative_to(root).parents):
        if folder.name.lower() in _DATA_FOLDERS:
            # Hydra names a folder after what its files configure, as in configs/data/mnist.yaml.
            is_config_group = folder.parent.name.lower() in _SETTINGS_FOLDERS and suffix in (".yaml", ".yml")
            return not is_config_group or has_records(path)
    return False


def has_name_of_key(path: Path, root: Path) -> bool:
    """Return whether the name of a file or of one of its folders suggests a secret. Python files never count."""
    is_in_key_folder = any(part.lower() in _KEY_FOLDERS for part in path.parent.relative_to(root).parts)
    return path.suffix.lower() != ".py" and (is_in_key_folder or is_name_of_key(path.name))


@remembered
def has_secret(name: str, content: bytes) -> bool:
    """Return whether a file may contain a key, a password or a model key, so that it is neither sent nor kept."""
    return _line_of_secret(name, content) is not None or contains_key(content)


def secret_problem(name: str, content: bytes) -> str:
    """Return where a file that `has_secret` has it, and what to do. The text does not quote the secret."""
    if contains_key(content):
        return f"{name} contains a model key (remove it, and give it to learners in a file or a Secret)"
    return (
        f"{name} {Reason.KEY} in line {_line_of_secret(name, content)} (read it from an environment variable, or if it "
        f"is none, end that line with the comment `# {NO_SECRET}`)"
    )


def _line_of_secret(name: str, content: bytes) -> int | None:
    return line_of_secret(content, is_code=name.lower().endswith(".py"))


def first_bytes(path: Path, size: int = _SEARCHED_BYTES) -> bytes:
    with path.open("rb") as file:
        return file.read(size)


def ignores_in(folder: Path, name: str = ".gitignore") -> Ignores:
    """Return the patterns of the folder's ignore file, paired with the folder, or an empty list without that file."""
    file = folder / name
    if not file.is_file():
        return []
    from pathspec import GitIgnoreSpec  # Controllers start faster without it.

    lines = file.read_text(encoding="utf-8-sig", errors="replace").splitlines()
    return [(folder, GitIgnoreSpec.from_lines(lines))]


def ignores_above(folder: Path) -> Ignores:
    """Return the patterns of the repository that contains the project, unless they ignore the whole project."""
    repository = next((candidate for candidate in (folder, *folder.parents) if (candidate / ".git").exists()), folder)
    ignores = list(ignores_in(repository, ".git/info/exclude"))
    for parent in reversed(folder.parents):
        if parent.is_relative_to(repository):
            ignores += ignores_in(parent)
    if folder != repository and _is_ignored(folder, ignores):
        return []
    return ignores


def _is_ignored(path: Path, ignores: Ignores) -> bool:
    """Whether git ignores the path. The innermost file with a matching pattern decides."""
    for base, patterns in reversed(ignores):
        name = path.relative_to(base).as_posix()
        if path.is_dir():
            name += "/"
        ignored = patterns.check_file(name).include
        if ignored is not None:
            return bool(ignored)
    return False
