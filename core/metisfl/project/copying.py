"""Makes the copy of a project's code and settings files that a run keeps, without importing anything.

The copy begins with the learner's module or the script. It gains each file that is named by a file of the copy, by a
parameter or by the command, if its folders are named too, and if `file_rules` take it for neither data nor a secret.
Names are compared word by word, so `import_module(f"nets.{name}")` and a parameter `small` keep `nets/small.py`.
Other folders are never listed, so large ones cost no time.

This can miss a file. Whatever uses a copy therefore names the other files that the code reads.
"""

from __future__ import annotations

import ast
import os
import re
import warnings
import zipfile
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from tempfile import TemporaryDirectory

from metisfl import workspace
from metisfl.encryption.keys import contains_key
from metisfl.project import file_rules
from metisfl.project.file_rules import Ignores, Reason
from metisfl.project.records import looks_like_records
from metisfl.spec import FederationSpec
from metisfl.text import listed
from metisfl.user_code.code_digest import INSTALL_FOLDERS, OWN_PACKAGES, code_of, digest_of
from metisfl.user_code.credentials import may_have_secret
from metisfl.user_code.kept_code import CodeFiles, unpacked

MAX_BYTES = 4 << 20
"""Larger code probably contains data, and is not kept."""

_MOST_FILES = 500

_OFTEN_DATA = (".json", ".txt", ".sql")
"""Outside of a folder for settings, a file of these types is only kept if its whole name occurs."""

_WORD = re.compile(r"\w+")


@dataclass(frozen=True)
class CopiedCode:
    """The files to keep, and lines for the user who starts the run."""

    code: CodeFiles
    notes: Sequence[str] = ()


def copy_code(spec: FederationSpec, folders: Sequence[Path]) -> CopiedCode:
    """Copy the learners' code from the first folder that has it, as files or in the archive of `metisfl submit`."""
    learner = spec.learner
    if not learner.command and learner.entrypoint.partition(".")[0] in OWN_PACKAGES:
        return CopiedCode(CodeFiles(sha256=code_of(learner.entrypoint, folders).sha256))
    try:
        with TemporaryDirectory() as scratch:
            for folder in folders:
                if copied := _copy_from(unpacked(folder, Path(scratch)).resolve(), spec):
                    return copied
    except (OSError, zipfile.BadZipFile) as error:
        return _nothing(f"it cannot be read ({error})")
    return _nothing(f"learner.{'command' if learner.command else 'entrypoint'} names no Python file of the project")


def _copy_from(root: Path, spec: FederationSpec) -> CopiedCode | None:
    """Return the copy of the code in a folder, or None if it is not there. Raises OSError."""
    command = _command_words(spec.learner.command or (), root)
    script = next(_scripts(command, root), "")
    imported = code_of(spec.learner.entrypoint, [] if command else [root])
    required = {name: (root / name).read_bytes() for name in ([script] if script else imported.files)}
    if not required:
        return None
    if secrets := [name for name, content in required.items() if _has_secret(name, content)]:
        return _nothing(f"{secrets[0]} {Reason.KEY}", imported.sha256)
    if sum(map(len, required.values())) > MAX_BYTES:
        return _nothing(f"it is larger than {MAX_BYTES >> 20} MiB", imported.sha256)

    search = _Search(root, spec)
    search.mention(command)
    for name, content in required.items():
        search.keep(name, content)
    if root.name not in INSTALL_FOLDERS:
        search.run()

    modules = {name: content for name, content in search.kept.items() if name.endswith(".py")}
    settings = {name: content for name, content in search.kept.items() if name not in modules}
    notes = []
    if doubtful := [name for name in settings if name.endswith(_OFTEN_DATA)]:
        notes.append(f"note: the run and its archives keep a copy of these settings files: {listed(doubtful)}")
    if search.left_out:
        left_out = listed(f"{name} ({reason})" for name, reason in search.left_out.items())
        notes.append(f"note: the run's copy of its code lacks {left_out}")
    sha256 = imported.sha256 or digest_of(script, modules)
    return CopiedCode(CodeFiles(sha256=sha256, files=modules, settings=settings, script=script), notes)


def _nothing(cause: str, sha256: str = "") -> CopiedCode:
    note = f"note: the run keeps no copy of its code, because {cause}; keep that code unchanged to use the model"
    return CopiedCode(CodeFiles(sha256=sha256), [note])


def _command_words(command: Sequence[str], root: Path) -> list[str]:
    """Return the words of a command, and those of the project's shell scripts that it names. Raises OSError."""
    words = " ".join(command).split()
    for word in list(words):
        if word.endswith(".sh") and (name := _file_in(root, word)):
            words += re.sub(r"(?m)^\s*#.*", "", (root / name).read_text(encoding="utf-8", errors="replace")).split()
    return [*(word.strip("\"';") for word in words), *(argument for argument in command if " " in argument)]


def _scripts(command: Sequence[str], root: Path) -> Iterator[str]:
    """Yield the project's Python files that a command names by their paths or with `-m`."""
    for before, word in pairwise(["", *command]):
        stem = word.replace(".", "/")
        paths = [f"{stem}/__main__.py", f"{stem}.py"] if before in ("-m", "--module") else [word]
        for path in paths:
            if path.endswith(".py") and (name := _file_in(root, path)):
                yield name


def _file_in(root: Path, path: str) -> str | None:
    """Return the name in the project of the file at a path of this machine or of a pod, if there is one."""
    for file in (root / path, root / path.removeprefix(f"{workspace.DIRECTORY}/")):
        if os.path.isfile(file) and file.parent.resolve().is_relative_to(root):  # noqa: PTH113 - it takes any text
            return (file.parent.resolve() / file.name).relative_to(root).as_posix()
    return None


class _Search:
    """Finds the files that are named by a spec, and by those files in turn."""

    def __init__(self, root: Path, spec: FederationSpec) -> None:
        self.kept: dict[str, bytes] = {}
        self.left_out: dict[str, str] = {}
        self._root = root
        self._words: set[str] = set()
        self._words_of_settings = {"__init__"}
        self._words_of_modules: list[set[str]] = []
        self._text = ""
        self._data = [root / path for path in file_rules.data_paths(spec)]
        for group in spec.learner_groups:
            parameters = spec.learner.parameters | group.parameters
            if (data := (root / parameters.pop("data", "")).resolve()) != root and data.is_relative_to(root):
                self._data.append(data)
            self.mention(parameters.values())

    def mention(self, texts: Iterable[str], *, in_module: bool = False) -> None:
        text = "\n".join(["", *texts])
        self._text += text
        words = set(_WORD.findall(text)) - {"__main__"}
        self._words |= words
        if in_module:
            self._words_of_modules.append(words)
        else:
            self._words_of_settings |= words

    def keep(self, name: str, content: bytes) -> None:
        self.kept[name] = content
        if name.endswith(".py"):
            self.mention([name, *_names_in_code(content)], in_module=True)
        elif not name.endswith((".txt", ".sql")):
            self.mention([re.sub(r"#.*", "", content.decode(errors="replace"))])

    def run(self) -> None:
        waiting = _entries(self._root, file_rules.ignores_above(self._root))
        while named := [path for path in waiting if self._is_named(path)]:
            for path in named:
                ignores = waiting.pop(path)
                with suppress(OSError):  # The learners cannot read it either.
                    if not path.is_dir():
                        self._consider(path, ignores)
                    elif not (file_rules.is_tool_path(path) or file_rules.reason_against(path, self._root, ignores)):
                        waiting |= _entries(path, ignores)

    def _is_named(self, path: Path) -> bool:
        folders = path.parts[len(self._root.parts) : -1]
        if path.suffix == ".py":
            # The words of all modules together would name most of a large repository.
            needed = set(_WORD.findall(" ".join([*folders, path.stem]))) - self._words_of_settings
            return any(needed <= words for words in self._words_of_modules)
        # Tools such as Hydra choose among the files of a folder by rules of their own.
        if file_rules.SETTINGS_FOLDERS.intersection(folders):
            return True
        has_words = self._words.issuperset(_WORD.findall(path.stem))
        return has_words and (path.suffix.lower() not in _OFTEN_DATA or path.name in self._text)

    def _consider(self, file: Path, ignores: Ignores) -> None:
        """Keep a file, unless it is data, a secret or a Federation. Raises OSError."""
        name = file.relative_to(self._root).as_posix()
        target = file.resolve()
        if name in self.kept or (file.suffix != ".py" and any(map(target.is_relative_to, self._data))):
            return
        if len(self.kept) >= _MOST_FILES or sum(map(len, self.kept.values())) > MAX_BYTES:
            self.left_out["further files"] = "it would be too large"
            return
        reason = file_rules.reason_against(file, self._root, ignores)
        if reason is None and file.is_symlink():
            reason = file_rules.reason_against(target, self._root, ignores)
        if reason is None:
            content = file.read_bytes()
            if file.suffix != ".py" and b"metisfl.dev/" in content:
                return
            if _has_secret(name, content):
                reason = Reason.KEY
            elif file.suffix != ".py" and looks_like_records(name, content):
                reason = Reason.RECORDS
            else:
                self.keep(name, content)
        if reason is not None and file.suffix not in _OFTEN_DATA:
            self.left_out[name] = reason


def _entries(folder: Path, ignores: Ignores) -> dict[Path, Ignores]:
    """Return a folder's subfolders, modules and settings files, each with the patterns of git that apply to it."""
    ignores = [*ignores, *file_rules.ignores_in(folder)]
    suffixes = (".py", *file_rules.SETTINGS_SUFFIXES)
    with os.scandir(folder) as entries:
        names = [entry.name for entry in entries if entry.name.endswith(suffixes) or entry.is_dir()]
    return {folder / name: ignores for name in sorted(names) if not name.startswith(".") and name not in OWN_PACKAGES}


def _names_in_code(source: bytes) -> Iterator[str]:
    """Yield what a module imports, and those of its texts that can be names or paths."""
    try:
        with warnings.catch_warnings(action="ignore"):
            tree = ast.parse(source)
    except (SyntaxError, ValueError, RecursionError):
        return
    for node in ast.walk(tree):
        match node:
            case ast.alias(name=name) | ast.ImportFrom(module=str(name)) if name.partition(".")[0] not in OWN_PACKAGES:
                yield name
            case ast.Constant(value=str(text)) if " " not in text or text.endswith(file_rules.SETTINGS_SUFFIXES):
                yield text


def _has_secret(name: str, content: bytes) -> bool:
    return may_have_secret(content, is_code=name.endswith(".py")) or contains_key(content)
