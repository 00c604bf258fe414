"""Selects the files of a project that are sent to a cluster.

The imported modules are sent, and the files of `learner.files`. `--include` can also send data. Secrets and hidden
files are sent only if it gives their exact paths. The key of an encrypted model is never sent.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from metisfl.encryption.keys import contains_key
from metisfl.project.file_rules import (
    Reason,
    first_bytes,
    has_name_of_key,
    has_records,
    has_secret,
    is_tool_path,
    secret_problem,
)
from metisfl.project.listing import Listing, Reasons
from metisfl.project.modules import possibly_imported, script_names
from metisfl.spec import FederationSpec
from metisfl.text import listed
from metisfl_driver.submission import SubmissionError


@dataclass
class SelectedFiles:
    """The files that are sent, and those left out, by their paths in the project. Those of folders end with a slash."""

    sent: dict[str, Path] = field(default_factory=dict)
    left_out: dict[str, Reason] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)
    """Sentences about modules that are left out, although the code may need them."""


def select(
    folder: Path,
    include: Sequence[str] = (),
    spec: FederationSpec | None = None,
    embedded: Mapping[str, str] | None = None,
    *,
    records: bool = True,
) -> SelectedFiles:
    """Divide the files in `folder` into those that are sent and those that are left out.

    `include` has paths or glob patterns relative to `folder`, which are also sent; keys and hidden files only by their
    own paths. `spec` names the code, lists further files, and says where data are. `embedded` has the files of a
    ConfigMap, which replace those in the folder. `records` says whether files that look like records are sent without
    their own paths. Raises OSError, and SubmissionError, also if the code has a secret.
    """
    folder = folder.resolve()
    included = [entry for pattern in include for entry in _included_files(folder, pattern)]
    modules = [path for path, reason in included if reason is None and path.suffix == ".py"]
    replacing = {name: text.encode() for name, text in (embedded or {}).items()}
    chosen = {path.relative_to(folder).as_posix(): path.read_bytes() for path in modules} | replacing
    listing = Listing.of(folder, spec, chosen)
    reasons = listing.reasons
    _add_included(reasons, included)
    # Without such a module, the learners would fail.
    refuse_secrets({name: code for name, code in listing.imported.items() if reasons.get(folder / name) is Reason.KEY})
    if not records:
        _leave_out_records(reasons, folder, include)

    selection = SelectedFiles()
    for path, reason in reasons.items():
        name = path.relative_to(folder).as_posix()
        if reason is None:
            selection.sent[name] = path
        else:
            selection.left_out[f"{name}/" if path.is_dir() else name] = reason
    if missing := [name for name in listing.imported if name not in selection.sent and name not in replacing]:
        selection.warnings.append(f"the code imports {listed(missing)}, which only learner.files or --include can send")
    # Whoever names one module has thought about them.
    names_modules = modules or any(path.suffix == ".py" for path in listing.listed)
    if spec and not names_modules:
        selection.warnings += _unknown_imports(selection, listing, spec, folder)
    return selection


def refuse_secrets(files: Mapping[str, bytes]) -> None:
    """Raise SubmissionError if one of the files, which are given by their names, may contain a secret."""
    if problems := [secret_problem(name, content) for name, content in files.items() if has_secret(name, content)]:
        raise SubmissionError(f"nothing is sent, because {'; '.join(problems)}")


def _unknown_imports(selection: SelectedFiles, listing: Listing, spec: FederationSpec, folder: Path) -> Iterator[str]:
    """Yield a warning if only a run can show whether the code needs modules that are left out."""
    unused = [name for name, reason in selection.left_out.items() if reason is Reason.NOT_IMPORTED]
    if unused and spec.learner.command and listing.imported.keys().isdisjoint(script_names(spec, folder)):
        yield f"learner.command names no Python file; if it starts one of {listed(unused)}, list that in learner.files"
    elif possible := possibly_imported(unused, listing.imported):
        yield (
            f"the code imports modules by computed names or paths; if it needs any of {listed(possible)}, list them in "
            "learner.files. `metisfl check` names those that it imports"
        )


def _add_included(reasons: Reasons, included: Sequence[tuple[Path, Reason | None]]) -> None:
    """Update `reasons` with the files that the --include patterns name."""
    left_out: list[tuple[Path, Reason | None]] = [(path, reason) for path, reason in included if reason is not None]
    sent: list[tuple[Path, Reason | None]] = [(path, reason) for path, reason in included if reason is None]
    # Those that are sent come last, because a key that is named is sent even if its folder is named, too.
    for path, reason in (*left_out, *sent):
        _expand_folders_above(path, reasons)
        reasons[path] = reason


def _leave_out_records(reasons: Reasons, folder: Path, include: Sequence[str]) -> None:
    """Leave out files that look like records, except Python files and those that `include` names by their own paths."""
    own_paths = {_relative_to_project(folder, pattern) for pattern in include}
    for path, reason in reasons.items():
        if reason not in (None, Reason.NOT_LISTED) or path.suffix == ".py":
            continue
        if path.relative_to(folder) not in own_paths and has_records(path):
            reasons[path] = Reason.RECORDS


def _relative_to_project(folder: Path, pattern: str) -> Path:
    """Return an --include pattern as a path relative to the project's `folder`."""
    return (
        Path(pattern).resolve().relative_to(folder) if _is_shell_path_into_project(pattern, folder) else Path(pattern)
    )


def _expand_folders_above(path: Path, reasons: Reasons) -> None:
    """Replace each left-out folder above `path` by its entries, so that the rest of it remains listed."""
    for parent in reversed(path.parents):
        if reason := reasons.pop(parent, None):
            for entry in sorted(parent.iterdir()):
                if not is_tool_path(entry) and any(_files_in(entry)):
                    reasons.setdefault(entry, reason)


def _included_files(folder: Path, pattern: str) -> list[tuple[Path, Reason | None]]:
    """Return the files that an --include pattern names, each with the reason why it is still left out, or None.

    Raises SubmissionError if the pattern names nothing in `folder`, or names a model key.
    """
    relative = _relative_to_project(folder, pattern)
    if relative.is_absolute() or ".." in relative.parts or not relative.parts:
        raise SubmissionError(f"--include {pattern}: name a file or folder inside of {folder}")

    if (folder / relative).is_file():
        if contains_key(first_bytes(folder / relative)):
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
    return any(is_tool_path(level) for level in (path, *path.parents) if root in level.parents)


def _files_in(path: Path) -> Iterator[Path]:
    """Yield a file, or all files below a folder. Links below it are yielded like files, and are not followed."""
    if path.is_file():
        yield path
    elif path.is_dir():
        for entry in sorted(path.iterdir()):
            if is_tool_path(entry):
                continue
            if entry.is_symlink():
                yield entry
            else:
                yield from _files_in(entry)


def _reason_against_unnamed(path: Path, root: Path) -> Reason | None:
    """Return why a file is left out although --include names its folder, or a pattern that matches it."""
    if not path.is_file():
        return Reason.LINK
    return Reason.KEY if has_name_of_key(path, root) or has_secret(path.name, first_bytes(path)) else None


def _is_shell_path_into_project(pattern: str, folder: Path) -> bool:
    """Whether the pattern is a path from the working directory into the project, as a shell completes it."""
    path = Path(pattern)
    from_project = not path.is_absolute() and (folder / path).exists()
    return not from_project and path.exists() and path.resolve().is_relative_to(folder)
