"""Decides which files belong to a study, for runs, pods and sites alike: the imported and the listed ones.

A file of `learner.files` is still left out if it is data or a secret. A folder or a pattern lists only modules and
small settings files that git does not ignore, because nobody has looked at each of its files.
"""

import os
from collections import Counter, deque
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import islice
from pathlib import Path

from metisfl import workspace
from metisfl.project import file_rules
from metisfl.project.file_rules import MAX_BYTES, MAX_SETTINGS_BYTES, SETTINGS_SUFFIXES, Reason
from metisfl.project.modules import files_of, imported_files, script_names
from metisfl.spec import FederationSpec

ALL_MODULES = "**/*.py"
"""The entry of `learner.files` that lists all Python files."""

_MOST_ENTRIES = 3000
_MOST_IN_SUBFOLDER = 300
_MOST_OF_ONE_TYPE = 10
"""More files of one type in a folder are examples, such as images."""

_UNLESS_LISTED = (Reason.NOT_LISTED, Reason.NOT_IMPORTED)

Reasons = dict[Path, Reason | None]
"""Why each file or whole folder is left out. The files of the study have None."""


@dataclass(frozen=True)
class Listing:
    """The files of a project. All paths are absolute."""

    reasons: Reasons = field(default_factory=dict)
    listed: Sequence[Path] = ()
    """What `learner.files` names, whether it is left out or not."""

    data: Sequence[Path] = ()
    """The files and folders that volumes or the parameter `data` name."""

    imported: Mapping[str, bytes] = field(default_factory=dict)
    """The content of each module that the study runs or imports, by its name, whether it is left out or not."""

    @classmethod
    def of(
        cls,
        root: Path,
        spec: FederationSpec | None,
        chosen: Mapping[str, bytes] | None = None,
        *,
        is_bounded: bool = False,
    ) -> Listing:
        """List the folder `root`, whose path has no links. Raises OSError.

        `chosen` has further files whose imports belong to the study, such as those of a ConfigMap. If the listing
        `is_bounded`, folders with many files are left out, so a home folder or a million images cost no time.
        """
        reasons = dict(sorted(_walk(root, is_bounded=is_bounded)))
        data = _data_in(root, spec) if spec else []
        for path, reason in reasons.items():
            if reason in (None, Reason.NOT_LISTED) and _is_data(path, root, data):
                reasons[path] = Reason.DATA
            elif reason in (None, *_UNLESS_LISTED) and path.is_symlink():
                reasons[path] = reasons.get(path.resolve(), Reason.LINK)

        listed = []
        for entry in (spec and spec.learner.files) or ():
            path = root / entry
            if path.is_file():
                reasons[path] = Reason.NOT_LISTED
            matches = [path] if path.is_file() else _matches(entry, root, reasons)
            for match in matches or [path]:
                if reasons.setdefault(match, Reason.NOT_FOUND):
                    listed.append(match)
                if reasons[match] in _UNLESS_LISTED:
                    reasons[match] = _reason_against_listed(match, root, data)

        modules = [path.relative_to(root).as_posix() for path in listed if reasons[path] is None]
        imported = _imported(root, spec, modules, chosen or {})
        for name in imported:
            if reasons.get(root / name) in (Reason.NOT_IMPORTED, Reason.RECORDS):
                reasons[root / name] = None
        return cls(reasons, listed, data, imported)

    def is_listed(self, file: Path) -> bool:
        """Return whether `learner.files` names a file, and it is neither data nor a secret."""
        return file in self.listed and self.reasons[file] is None

    def unlisted(self, root: Path, spec: FederationSpec) -> Iterator[Path]:
        """Yield the files that are not listed, and could belong to a model rather than to its data."""
        groups = [spec.learner.parameters | group.parameters for group in spec.learner_groups]
        in_parameters = {root / value for parameters in groups for value in parameters.values() if value}
        of_type = Counter((path.parent, path.suffix) for path in self.reasons)
        for path, reason in self.reasons.items():
            is_example = of_type[path.parent, path.suffix] > _MOST_OF_ONE_TYPE and path.suffix not in (".yaml", ".yml")
            if path in self.listed or path.suffix == ".py" or is_example:
                continue
            with suppress(OSError):  # The learners cannot read it either.
                if file_rules.is_not_needed(path) or _is_data(path, root, self.data):
                    continue
                # Libraries look into these files, but only a Flower app has its settings there.
                if file_rules.describes_packages(path) and b"tool.flwr.app" not in path.read_bytes():
                    continue
                may_be_of_model = path.suffix.lower() in SETTINGS_SUFFIXES or path.stat().st_size <= MAX_SETTINGS_BYTES
                is_given_as_data = reason is not Reason.NOT_LISTED and not in_parameters.isdisjoint(
                    [path, *path.parents]
                )
                if may_be_of_model and not is_given_as_data and not file_rules.has_records(path):
                    yield path


def _imported(
    root: Path, spec: FederationSpec | None, listed: Sequence[str], chosen: Mapping[str, bytes]
) -> dict[str, bytes]:
    """Read the modules that the spec names, the `listed` and `chosen` ones, and all that they import."""

    def read(name: str) -> bytes | None:
        if name in chosen:
            return chosen[name]
        # Unlike Path.is_file, this function accepts any text.
        return (root / name).read_bytes() if name.endswith(".py") and os.path.isfile(root / name) else None  # noqa: PTH113

    entrypoints = [spec.learner.entrypoint, *spec.controller_entrypoints] if spec else []
    starts = [*listed, *chosen, *(file for entrypoint in entrypoints for file in files_of(entrypoint))]
    sources = imported_files(starts, read, list(script_names(spec, root)) if spec else [])
    return {name: source for name, source in sorted(sources.items()) if name.endswith(".py")}


def _walk(root: Path, *, is_bounded: bool) -> Iterator[tuple[Path, Reason | None]]:
    """Yield each file with its reason by default. A folder that is left out stands for its files. Raises OSError."""
    waiting = deque([(root, file_rules.ignores_above(root))])
    room = _MOST_ENTRIES
    while waiting:
        folder, ignores = waiting.popleft()
        most = max(0, min(room, _MOST_IN_SUBFOLDER))
        with os.scandir(folder) as entries:
            paths = sorted(map(Path, islice(entries, most + 1) if is_bounded and folder != root else entries))
        if is_bounded and folder != root and len(paths) > most:
            yield folder, Reason.TOO_MANY
            continue
        room -= len(paths)
        ignores = [*ignores, *file_rules.ignores_in(folder)]
        for path in paths:
            try:
                if file_rules.is_tool_path(path):
                    continue
                reason = file_rules.reason_against(path, root, ignores)
                if reason is None and path.is_dir():
                    waiting.append((path, ignores))
                # A Federation describes the other sites too, and any edit of it would count as changed code.
                elif reason is not Reason.NOT_LISTED or not file_rules.is_of_metisfl(path):
                    yield path, reason
            except PermissionError:
                yield path, Reason.UNREADABLE


def _matches(entry: str, root: Path, reasons: Reasons) -> list[Path]:
    """Return what a folder or a pattern of `learner.files` names."""
    from pathspec import GitIgnoreSpec  # Controllers start faster without it.

    pattern = GitIgnoreSpec.from_lines([f"/{entry.rstrip('/')}"])
    needed = (path for path, reason in reasons.items() if reason is not Reason.NOT_NEEDED)
    return [path for path in needed if pattern.match_file(path.relative_to(root)) or path in (root / entry).parents]


def _reason_against_listed(file: Path, root: Path, data: Sequence[Path]) -> Reason | None:
    target = file.resolve()
    if not target.is_relative_to(root):
        return Reason.LINK
    if _is_data(file, root, data) or _is_data(target, root, data):
        return Reason.DATA
    if file.stat().st_size > MAX_BYTES:
        return Reason.TOO_LARGE
    if file_rules.has_name_of_key(target, root) or file_rules.has_secret(file.name, file.read_bytes()):
        return Reason.KEY
    return Reason.RECORDS if file_rules.has_records(target) else None


def _is_data(file: Path, root: Path, data: Sequence[Path]) -> bool:
    if file.suffix == ".py":
        return False
    is_table = file.suffix.lower() in file_rules.TABLE_SUFFIXES
    return is_table or any(map(file.is_relative_to, data)) or file_rules.is_in_data_folder(file, root)


def _data_in(root: Path, spec: FederationSpec) -> list[Path]:
    values = [(spec.learner.parameters | group.parameters).get("data", "") for group in spec.learner_groups]
    values += [str(mount.get("mountPath")) for group in spec.learner_groups for mount in group.volume_mounts]
    paths = [(root / value.removeprefix(f"{workspace.DIRECTORY}/")).resolve() for value in values]
    return [path for path in paths if root in path.parents]
