"""Selects the files of a project that are sent to a cluster.

Only code and small settings files are sent by default. Everyone who can read ConfigMaps in the namespace can read them,
so a file of an unknown type counts as data.

A settings file also counts as data if it is below the path of a mounted volume, at the path that the learner parameter
`data` gives, or in a folder named `data`, `dataset` or `datasets`. The exception is a YAML file without a table in a
folder such as Hydra's `configs/data`. Private keys and hidden files are sent only if `--include` gives their exact
paths. The key of an encrypted model is never sent.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path

from pathspec import GitIgnoreSpec

from metisfl.encryption.keys import contains_key
from metisfl.sites import SITE_KEY, ledger
from metisfl.user_code.credentials import has_credentials, is_name_of_key
from metisfl_driver.local.definition import RUNS
from metisfl_driver.local.folder.marker import RunIdentity
from metisfl_driver.local.folder.run_folder import RunFolder
from metisfl_driver.submission import SubmissionError
from metisfl_driver.submission.records import looks_like_records

MAX_SETTINGS_BYTES = 100_000
"""Larger files of the same types usually contain data."""

_SETTINGS = {".json", ".yaml", ".yml", ".toml", ".ini", ".cfg", ".conf", ".txt", ".j2", ".jinja", ".sql"}
_NOT_NEEDED = {".md", ".rst", ".ipynb", ".pyc", ".lock", ".log"}
_DATA_FOLDERS = {"data", "dataset", "datasets"}
_SETTINGS_FOLDERS = {"conf", "config", "configs"}
_GENERATED_FOLDERS = re.compile(r"__pycache__|node_modules|.*\.egg-info")
_KEY_FOLDERS = {"secret", "secrets", "credentials", "keys"}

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


@dataclass
class SelectedFiles:
    """The files that are sent, and those left out, by their paths in the project. Those of folders end with a slash."""

    sent: dict[str, Path] = field(default_factory=dict)
    left_out: dict[str, Reason] = field(default_factory=dict)


_Reasons = dict[Path, Reason | None]
"""Why each file or folder is left out. Files that are sent have None."""

_Ignores = Sequence[tuple[Path, GitIgnoreSpec]]
"""The patterns of .gitignore files with their folders, outermost first."""


def select(
    folder: Path, include: Sequence[str] = (), data: Sequence[str] = (), *, records: bool = True
) -> SelectedFiles:
    """Divide the files in `folder` into those that are sent and those that are left out.

    `include` has paths or glob patterns relative to `folder`, which are also sent; keys and hidden files only by their
    own paths. `data` has the relative paths of files and folders that are known to hold data. `records` says whether
    files that look like records are sent without their own paths. Raises SubmissionError and OSError.
    """
    folder = folder.resolve()
    reasons = dict(_walk(folder, folder, _ignores_above(folder)))
    _leave_out_data(reasons, [folder / data_path for data_path in data])
    _treat_links_as_targets(reasons)
    _add_included(reasons, folder, include)
    if not records:
        _leave_out_records(reasons, folder, include)

    selection = SelectedFiles()
    for path, reason in reasons.items():
        name = path.relative_to(folder).as_posix()
        if reason is None:
            selection.sent[name] = path
        else:
            selection.left_out[f"{name}/" if path.is_dir() else name] = reason
    return selection


def _leave_out_data(reasons: _Reasons, data: Sequence[Path]) -> None:
    """Mark the files at or below the paths in `data` as data, except for Python files."""
    for path, reason in reasons.items():
        if reason is None and path.suffix != ".py" and any(path.is_relative_to(data_path) for data_path in data):
            reasons[path] = Reason.DATA


def _treat_links_as_targets(reasons: _Reasons) -> None:
    """Send a link only if the file that it leads to is sent."""
    for path, reason in reasons.items():
        if reason is None and path.is_symlink():
            reasons[path] = reasons.get(path.resolve(), Reason.LINK)


def _add_included(reasons: _Reasons, folder: Path, include: Sequence[str]) -> None:
    """Update `reasons` with the files that the --include patterns name. Raises SubmissionError."""
    included = [entry for pattern in include for entry in _included_files(folder, pattern)]
    left_out: list[tuple[Path, Reason | None]] = [(path, reason) for path, reason in included if reason is not None]
    sent: list[tuple[Path, Reason | None]] = [(path, reason) for path, reason in included if reason is None]
    # Those that are sent come last, because a key that is named is sent even if its folder is named, too.
    for path, reason in (*left_out, *sent):
        _expand_folders_above(path, reasons)
        reasons[path] = reason


def _leave_out_records(reasons: _Reasons, folder: Path, include: Sequence[str]) -> None:
    """Leave out files that look like records, except Python files and those that `include` names by their own paths."""
    own_paths = {_relative_to_project(folder, pattern) for pattern in include}
    for path, reason in reasons.items():
        if reason is not None or path.suffix == ".py":
            continue
        if path.relative_to(folder) not in own_paths and has_records(path):
            reasons[path] = Reason.RECORDS


def has_records(file: Path) -> bool:
    """Whether the file looks like the rows of a table. Raises OSError."""
    return looks_like_records(file.name, _first_bytes(file, _PARSED_BYTES))


def _relative_to_project(folder: Path, pattern: str) -> Path:
    """Return an --include pattern as a path relative to the project's `folder`."""
    return (
        Path(pattern).resolve().relative_to(folder) if _is_shell_path_into_project(pattern, folder) else Path(pattern)
    )


def _expand_folders_above(path: Path, reasons: _Reasons) -> None:
    """Replace each left-out folder above `path` by its entries, so that the rest of it remains listed."""
    for parent in reversed(path.parents):
        if reason := reasons.pop(parent, None):
            for entry in sorted(parent.iterdir()):
                if not _is_tool_path(entry) and any(_files_in(entry)):
                    reasons[entry] = reason


def _walk(root: Path, folder: Path, ignores: _Ignores) -> Iterator[tuple[Path, Reason | None]]:
    """Yield each file below `folder`, with the reason why it is left out, or None if it is sent.

    A folder that is left out as a whole is yielded in place of its files.
    """
    ignores = [*ignores, *_ignores_in(folder)]
    for path in sorted(folder.iterdir()):
        if _is_tool_path(path):
            continue
        if path.is_symlink() and not _leads_to_file_in(path, root):
            yield path, Reason.LINK
        elif _is_ignored(path, ignores):
            yield path, Reason.IGNORED
        elif not path.is_dir():
            yield path, _reason_against(path, root)
        elif _is_run_output(path):
            yield path, Reason.RUN
        elif (path / ledger.FILE).is_file() or (path / SITE_KEY).is_file():
            yield path, Reason.SITE
        else:
            yield from _walk(root, path, ignores)


def _leads_to_file_in(link: Path, root: Path) -> bool:
    return link.is_file() and link.resolve().is_relative_to(root)


def _is_tool_path(path: Path) -> bool:
    """Whether the path is a hidden file, a cache or an environment. These are not even listed as left out."""
    is_environment = (path / "pyvenv.cfg").exists() or (path / "conda-meta").exists()
    return path.name.startswith(".") or bool(_GENERATED_FOLDERS.fullmatch(path.name)) or is_environment


def _is_run_output(folder: Path) -> bool:
    """Whether the folder holds the output of runs. Results that were downloaded from a cluster have no marker."""
    results = RunFolder(folder)
    has_results = results.summary.exists() and results.report.exists()
    return folder.name == RUNS.name or has_results or RunIdentity.of(folder) is not None


def _reason_against(path: Path, root: Path) -> Reason | None:
    """Return why a file is left out by default, or None if it is sent."""
    suffix = path.suffix.lower()
    if not path.is_file() or suffix in _NOT_NEEDED or path.name in ("Dockerfile", "Makefile", "LICENSE"):
        return Reason.NOT_NEEDED
    if _has_name_of_key(path, root):
        return Reason.KEY
    if suffix != ".py" and _is_data(path, root):
        return Reason.DATA
    return Reason.KEY if _contains_key(path) else None


def _is_data(path: Path, root: Path) -> bool:
    """Whether a file counts as data, because of its type, its size, or the name of a folder that it is in."""
    suffix = path.suffix.lower()
    if suffix not in _SETTINGS or path.stat().st_size > MAX_SETTINGS_BYTES:
        return True
    for folder in reversed(path.relative_to(root).parents):
        if folder.name.lower() in _DATA_FOLDERS:
            # Hydra names a folder after what its files configure, as in configs/data/mnist.yaml.
            is_config_group = folder.parent.name.lower() in _SETTINGS_FOLDERS and suffix in (".yaml", ".yml")
            return not is_config_group or has_records(path)
    return False


def _has_name_of_key(path: Path, root: Path) -> bool:
    """Return whether the name of a file or of one of its folders suggests a secret. Python files never count."""
    is_in_key_folder = any(part.lower() in _KEY_FOLDERS for part in path.parent.relative_to(root).parts)
    return path.suffix.lower() != ".py" and (is_in_key_folder or is_name_of_key(path.name))


def _contains_key(path: Path) -> bool:
    """Return whether the beginning of a file contains a private key, a password or a model key."""
    content = _first_bytes(path)
    return has_credentials(content, is_code=path.suffix.lower() == ".py") or contains_key(content)


def _first_bytes(path: Path, size: int = _SEARCHED_BYTES) -> bytes:
    with path.open("rb") as file:
        return file.read(size)


def _included_files(folder: Path, pattern: str) -> list[tuple[Path, Reason | None]]:
    """Return the files that an --include pattern names, each with the reason why it is still left out, or None.

    Raises SubmissionError if the pattern names nothing in `folder`, or names a model key.
    """
    relative = _relative_to_project(folder, pattern)
    if relative.is_absolute() or ".." in relative.parts or not relative.parts:
        raise SubmissionError(f"--include {pattern}: name a file or folder inside of {folder}")

    if (folder / relative).is_file():
        if contains_key(_first_bytes(folder / relative)):
            raise SubmissionError(
                f"--include {pattern}: it contains a model key, which learners get only from a Secret"
            )
        return [(folder / relative, None)]

    if (folder / relative).exists():
        named_paths = [folder / relative]
    else:
        matches = sorted(folder.glob(relative.as_posix()))
        named_paths = [match for match in matches if not _is_within_tool_path(match, folder)]
    files = [file for path in named_paths for file in _files_in(path)]
    if not files:
        raise SubmissionError(f"--include {pattern}: there is no such file in {folder}")
    return [(path, _reason_against_unnamed(path, folder)) for path in files]


def _is_within_tool_path(path: Path, root: Path) -> bool:
    """Return whether the path, or a folder between it and `root`, is hidden, a cache or an environment."""
    return any(_is_tool_path(level) for level in (path, *path.parents) if root in level.parents)


def _files_in(path: Path) -> Iterator[Path]:
    """Yield a file, or all files below a folder. Links below it are yielded like files, and are not followed."""
    if path.is_file():
        yield path
    elif path.is_dir():
        for entry in sorted(path.iterdir()):
            if _is_tool_path(entry):
                continue
            if entry.is_symlink():
                yield entry
            else:
                yield from _files_in(entry)


def _reason_against_unnamed(path: Path, root: Path) -> Reason | None:
    """Return why a file is left out although --include names its folder, or a pattern that matches it."""
    if not path.is_file():
        return Reason.LINK
    return Reason.KEY if _has_name_of_key(path, root) or _contains_key(path) else None


def _is_shell_path_into_project(pattern: str, folder: Path) -> bool:
    """Whether the pattern is a path from the working directory into the project, as a shell completes it."""
    path = Path(pattern)
    from_project = not path.is_absolute() and (folder / path).exists()
    return not from_project and path.exists() and path.resolve().is_relative_to(folder)


def _ignores_in(folder: Path, name: str = ".gitignore") -> _Ignores:
    """Return the patterns of the folder's ignore file, paired with the folder, or an empty list without that file."""
    file = folder / name
    if not file.is_file():
        return []
    lines = file.read_text(encoding="utf-8-sig", errors="replace").splitlines()
    return [(folder, GitIgnoreSpec.from_lines(lines))]


def _ignores_above(folder: Path) -> _Ignores:
    """Return the patterns of the repository that contains the project, unless they ignore the whole project."""
    repository = next((candidate for candidate in (folder, *folder.parents) if (candidate / ".git").exists()), folder)
    ignores = list(_ignores_in(repository, ".git/info/exclude"))
    for parent in reversed(folder.parents):
        if parent.is_relative_to(repository):
            ignores += _ignores_in(parent)
    if folder != repository and _is_ignored(folder, ignores):
        return []
    return ignores


def _is_ignored(path: Path, ignores: _Ignores) -> bool:
    """Whether git ignores the path. The innermost file with a matching pattern decides."""
    for base, patterns in reversed(ignores):
        name = path.relative_to(base).as_posix()
        if path.is_dir():
            name += "/"
        ignored = patterns.check_file(name).include
        if ignored is not None:
            return bool(ignored)
    return False
