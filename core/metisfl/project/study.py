"""A study, frozen once: its spec, its files and one digest. Nothing here imports the user's code.

The files are the project's Python files, and the others that `learner.files` lists. Local processes import these
contents (`frozen_imports`), and the controller keeps the imported and the listed ones, so what ran is what was kept.
"""

import re
import zipfile
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass
from fnmatch import fnmatch
from functools import cached_property
from itertools import islice, product
from pathlib import Path
from tempfile import TemporaryDirectory

from metisfl.project.file_rules import MAX_BYTES, SETTINGS_SUFFIXES, Reason, has_secret, secret_problem
from metisfl.project.listing import Listing
from metisfl.project.modules import files_of, imported_files, possibly_imported, script_names
from metisfl.project.records import looks_like_records
from metisfl.spec import FederationSpec
from metisfl.text import listed
from metisfl.user_code.code_digest import INSTALL_FOLDERS, code_of, digest_of, imported_sources, is_built_in
from metisfl.user_code.given_class import PICKLES
from metisfl.user_code.kept_code import CodeFiles, unpacked

_MOST_UNLISTED = 100
_OWN_PACKAGE = re.compile(r"(^|/)metisfl(_\w+)?/")


@dataclass(frozen=True)
class Study:
    """A spec with the files that it runs, as they were at one moment."""

    spec: FederationSpec
    folders: Sequence[Path]
    """Where modules are searched, in order."""

    project: Path
    """The one of `folders` that has the learners' code. The names of files are relative to it."""

    files: Mapping[str, bytes]
    digest: str
    """The SHA-256 of the spec and of the files that can affect the result."""

    listing: Listing
    embedded: Mapping[str, bytes]
    """Those of the `files` that come from a ConfigMap or a notebook, and not from the project."""

    @classmethod
    def freeze(
        cls, spec: FederationSpec, folders: Sequence[Path], embedded: Mapping[str, bytes] | None = None
    ) -> Study:
        """Read the files in the first of `folders` that has the learners' code. Raises OSError.

        `embedded` has the files of a ConfigMap or a notebook, which replace those of the same names.
        """
        embedded = embedded or {}
        entrypoints = [
            name for name in (spec.learner.entrypoint, *spec.controller_entrypoints) if not is_built_in(name)
        ]
        with_code = (folder for folder in folders if not embedded and _has_code(folder, spec, entrypoints))
        project = next(with_code, folders[0]).resolve()
        is_installed = project.name in INSTALL_FOLDERS
        has_own_code = bool(entrypoints or spec.learner.command) and not is_installed
        listing = Listing.of(project, spec, embedded, is_bounded=True) if has_own_code else Listing()
        files = {**_contents(project, listing), **listing.imported, **embedded}

        def read(name: str) -> bytes | None:
            if name not in files and (project / name).is_file():
                files[name] = (project / name).read_bytes()
            return files.get(name)

        # What the spec names and imports is frozen too, even if git ignores it or it contains a secret.
        scripts = [name for name in script_names(spec, project) if read(name) is not None]
        modules = [*(each.partition(":")[0] for each in entrypoints), *map(_module_of, scripts)]
        imported = imported_sources(modules, read, is_installed=is_installed)

        # If all modules are imported by name, the others cannot affect the result, such as one that draws plots.
        has_other_files = spec.learner.files or any(not name.endswith(".py") for name in files)
        may_import_any = has_other_files or spec.learner.command or possibly_imported(files, imported)
        used = dict(files if may_import_any else imported)
        # A notebook's class is pickled differently each time, but the module that loads it has its digest.
        used = {name: content for name, content in {**used, **embedded}.items() if not fnmatch(name, PICKLES)}
        in_other_folders = "".join(code_of(each, folders[1:]).sha256 for each in entrypoints)
        digest = digest_of(spec.model_dump_json() + in_other_folders, used)
        return cls(spec, folders, project, files, digest, listing, embedded)

    @cached_property
    def script(self) -> str:
        """The Python file that the command names, or an empty text."""
        return next((name for name in script_names(self.spec, self.project) if name in self.files), "")

    @cached_property
    def kept(self) -> CodeFiles:
        """The copy that a run stores. It has no secrets and no rows, and so lacks the pickled class of a notebook."""
        learner = self.spec.learner
        if self._is_built_in:
            return CodeFiles(sha256=code_of(learner.entrypoint, self.folders).sha256)
        sha256 = digest_of(learner.entrypoint, self._required) if self._required and not learner.command else ""
        if self._why_nothing_is_kept:
            return CodeFiles(sha256=sha256)

        if not sha256:  # A script may import any module.
            sources = (name for name in self.files if name.endswith(".py") and self._may_be_kept(name))
            sha256 = digest_of(self.script, {name: self.files[name] for name in sources})
        kept = {name: content for name, content in sorted(self._own.items()) if self._may_be_kept(name)}
        modules = {name: kept[name] for name in kept if name.endswith(".py")}
        settings = {name: kept[name] for name in kept if name not in modules}
        return CodeFiles(sha256=sha256, files=modules, settings=settings, script=self.script, is_selected=True)

    def for_workers(self) -> dict[str, bytes]:
        """Return what a worker on another machine needs: the listed files, and the imported modules. Raises OSError."""
        other_folders = [folder for folder in self.folders if folder.resolve() != self.project]

        def read(name: str) -> bytes | None:
            if name in self.files:
                return self.files[name]
            return next(((each / name).read_bytes() for each in other_folders if (each / name).is_file()), None)

        files = imported_files([*self._own, *files_of(self.spec.learner.entrypoint)], read)
        # `learner.files` cannot list the modules of a package outside the project, so that is sent whole.
        packages = {name.partition("/")[0] for name in files.keys() - self.files.keys() if "/" in name}
        for folder, package in product(other_folders, packages):
            for path in (folder / package).rglob("*.py"):
                files.setdefault(path.relative_to(folder).as_posix(), path.read_bytes())
        return files

    def notes(self) -> Iterator[str]:
        """Yield what the user should know before the training."""
        if not self._is_built_in and (cause := self._why_nothing_is_kept):
            yield f"note: the run keeps no copy of its code, because {cause}; keep that code unchanged to use the model"
        yield from self.file_notes()

    def file_notes(self) -> Iterator[str]:
        """Yield the notes on single files that the run does not keep."""
        reasons = {self._name(path): self.listing.reasons[path] or Reason.TOO_LARGE for path in self.listing.listed}
        if left_out := [f"{name} ({reason})" for name, reason in reasons.items() if name not in self.files]:
            yield f"note: the run keeps no copy of {listed(left_out)}"
        for name, content in self.listing.imported.items():
            if name not in self._required and has_secret(name, content):
                yield f"note: the run keeps no copy of a module, because {secret_problem(name, content)}"
        # A learner's class reports which files it reads, but a script runs in processes of its own.
        words = [word.removeprefix("./") for word in self.spec.learner.command or ()]
        if words and (names := [name for name in self.unlisted if name.endswith(SETTINGS_SUFFIXES) or name in words]):
            yield f"note: the run keeps no copy of {listed(names)}; list those that the model needs in learner.files"

    @cached_property
    def unlisted(self) -> list[str]:
        """The names of the project's files that a model could need, but that the run does not keep."""
        names = map(self._name, islice(self.listing.unlisted(self.project, self.spec), _MOST_UNLISTED))
        others = [name for name in names if name not in self.files]
        # A project may contain a checkout of MetisFL, whose modules the learners import.
        modules = [name for name in self.files if name not in self._own and not _OWN_PACKAGE.search(name)]
        return [*others, *modules[:_MOST_UNLISTED]] if self.kept.files else []

    @cached_property
    def modules(self) -> Set[str]:
        """The names of the files that the entrypoints or the script import with `import` statements."""
        starts = [self.spec.learner.entrypoint, *self.spec.controller_entrypoints, _module_of(self.script)]
        return set(imported_sources([each.partition(":")[0] for each in starts], self.files.get))

    @property
    def watched(self) -> dict[Path, bytes]:
        """The listed files that any program may read from the disk, so that they must not change during a run."""
        # The modules that a folder or a pattern lists are there to be imported, and imports are frozen.
        entries = {self.project / entry for entry in self.spec.learner.files or ()}
        paths = (path for path in self.listing.listed if path.suffix != ".py" or path in entries)
        names = set(map(self._name, paths)) - self.modules - self.embedded.keys()
        return {self.project / name: content for name, content in self.files.items() if name in names}

    def _may_be_kept(self, name: str) -> bool:
        if name in self._required or self.listing.is_listed(self.project / name):
            return True
        content = self.files[name]
        is_text = name.endswith((".py", *SETTINGS_SUFFIXES))
        return is_text and not has_secret(name, content) and not looks_like_records(name, content)

    def _name(self, path: Path) -> str:
        return path.relative_to(self.project).as_posix()

    @property
    def _is_built_in(self) -> bool:
        return not self.spec.learner.command and is_built_in(self.spec.learner.entrypoint)

    @cached_property
    def _own(self) -> Mapping[str, bytes]:
        """The files without those modules that the study neither imports nor lists."""
        return {
            name: content
            for name, content in self.files.items()
            if name in self.embedded or self.listing.reasons.get(self.project / name) is not Reason.NOT_IMPORTED
        }

    @cached_property
    def _required(self) -> Mapping[str, bytes]:
        """The modules without which the learners cannot start, as learners read them for their digest."""
        learner = self.spec.learner
        if learner.command and not self.script:  # A shell script or a Makefile may start any listed one.
            return {name: content for name, content in self._own.items() if name.endswith(".py")}
        module = _module_of(self.script) if learner.command else learner.entrypoint.partition(":")[0]
        return imported_sources([module], self.files.get)

    @cached_property
    def _why_nothing_is_kept(self) -> str:
        if not self._required:
            if self.spec.learner.command:
                return "learner.command names no file of the project, and learner.files lists no script"
            return "learner.entrypoint names no file of the project"
        if secrets := [name for name, content in self._required.items() if has_secret(name, content)]:
            return secret_problem(secrets[0], self._required[secrets[0]])
        if sum(map(len, self._required.values())) > MAX_BYTES:
            return f"it is larger than {MAX_BYTES >> 20} MiB"
        return ""


def kept_from(spec: FederationSpec, folders: Sequence[Path]) -> tuple[CodeFiles, list[str]]:
    """Return the copy of the code that a controller or a site has in `folders`, and the study's notes.

    A folder may have the archive of `metisfl submit` in place of the files.
    """
    try:
        with TemporaryDirectory() as scratch:
            # Kubernetes has the files of a ConfigMap in the folder ..data, and only links beside it.
            mounted = [folder / "..data" if (folder / "..data").is_dir() else folder for folder in folders]
            places = [unpacked(folder, Path(scratch)) for folder in mounted] or [Path(scratch)]
            study = Study.freeze(spec, places)
            if not folders or set(places) <= set(folders):
                return study.kept, list(study.notes())
            # Somebody has chosen all that was sent, also with --include or with an earlier release.
            sent = Study.freeze(also_listing(spec, "*"), places)
            is_selected = sent.kept.files == study.kept.files
            return sent.kept.model_copy(update={"is_selected": is_selected}), list(sent.notes())
    except (OSError, zipfile.BadZipFile) as error:
        return CodeFiles(), [f"note: the run keeps no copy of its code, because it cannot be read ({error})"]


def also_listing(spec: FederationSpec, pattern: str) -> FederationSpec:
    """Return the spec with a further entry in `learner.files`."""
    learner = spec.learner.model_copy(update={"files": [*(spec.learner.files or ()), pattern]})
    return spec.model_copy(update={"learner": learner})


def _has_code(folder: Path, spec: FederationSpec, entrypoints: Sequence[str]) -> bool:
    if spec.learner.command:
        return any((folder / name).is_file() for name in script_names(spec, folder.resolve()))
    return bool(entrypoints and code_of(entrypoints[0], [folder]).files)


def _contents(project: Path, listing: Listing) -> dict[str, bytes]:
    """Read the listed files, and then the modules that still fit. Raises OSError."""
    modules = [path for path in listing.reasons if path.suffix == ".py"]
    contents = {}
    room = MAX_BYTES
    for path in dict.fromkeys([*listing.listed, *modules]):
        if listing.reasons[path] in (None, Reason.NOT_IMPORTED) and (size := path.stat().st_size) <= room:
            contents[path.relative_to(project).as_posix()] = path.read_bytes()
            room -= size
    return contents


def _module_of(file: str) -> str:
    return file.removesuffix(".py").replace("/", ".")
