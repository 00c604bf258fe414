"""Makes the code that has made a model importable, and warns if only other code is at hand."""

import importlib
import inspect
import sys
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, chdir, contextmanager
from itertools import product
from pathlib import Path

from metisfl.host.search_path import put_standard_library_first
from metisfl.launcher.parent import temporary_folder
from metisfl.project.overlay import link_missing, overlay
from metisfl.text import listed
from metisfl.user_code import given_class
from metisfl.user_code.code_digest import OWN_PACKAGES, SHOWN_DIGITS, code_of
from metisfl.user_code.kept_code import CodeCopy
from metisfl.user_code.script_command import ENTRYPOINT as SCRIPT
from metisfl_driver.prediction import Notify, PredictionError
from metisfl_driver.prediction.reads import FileReads, absolute_path, is_installed
from metisfl_driver.prediction.stored import Provenance


@contextmanager
def kept_code(provenance: Provenance, copy: CodeCopy, project: Path | None, reads: FileReads) -> Iterator[Path]:
    """Let the block import the run's copy of the code, and yield its folder. The project's other files appear in it.

    If the copy has settings files, the block gets a working folder in which relative paths lead to them. Raises
    PredictionError if the run has a class that this Python cannot run.
    """
    run = provenance.folder
    if copy.entrypoint != SCRIPT:  # A script's learners report the digest of the class that runs it.
        _warn_if_other(provenance, copy.code.sha256, "the run's copy of the code", reads.notify)
    projects = [project.resolve()] if project else []
    with ExitStack() as stack:
        base = projects[0] if projects else stack.enter_context(temporary_folder("metisfl-"))
        folder = stack.enter_context(overlay(copy.code.contents, base, reads.notify))
        if run:
            link_missing(run.source.absolute(), folder)  # The class of a notebook is only there.
        if given_class.is_entrypoint(copy.entrypoint) and given_class.is_for_another_python(folder):
            raise PredictionError(given_class.FOR_ANOTHER_PYTHON)
        reads.expected.add(folder)
        reads.projects = projects
        reads.copies |= {root / name: content for root in projects for name, content in copy.code.settings.items()}

        search_path = _search_path(copy, folder, projects)
        stack.enter_context(_importing(search_path, folder, copy.code.files, copy.entrypoint))
        if settings := dict(copy.code.settings):
            here = Path.cwd()
            settings |= {
                str(file.relative_to(here)): kept for file, kept in reads.copies.items() if here in file.parents
            }
            working_folder = stack.enter_context(overlay(settings, here, reads.notify))
            reads.expected.add(working_folder)
            stack.enter_context(chdir(working_folder))
        yield folder


def with_kept_paths(parameters: Mapping[str, str], copy: CodeCopy, folder: Path) -> dict[str, str]:
    """Return the parameters, of which the paths of kept files and folders now lead into the copy's `folder`."""
    files = list(map(Path, copy.code.settings))
    # A path can end with the names of several files. The longest one is meant, so it comes last.
    names = sorted({name for file in files for name in (file, *file.parents[:-1])}, key=lambda name: len(name.parts))
    redirected = dict(parameters)
    for name, (key, value) in product(names, parameters.items()):
        parts = Path(value).parts
        if len(parts) > len(name.parts) and parts[-len(name.parts) :] == name.parts:
            redirected[key] = str(folder / name)
    return redirected


@contextmanager
def current_code(provenance: Provenance, entrypoint: str, folders: Sequence[Path], reads: FileReads) -> Iterator[None]:
    """Let the block import today's code, from `folders` or from an installed package."""
    copy = provenance.copy
    code = code_of(entrypoint, [] if entrypoint == SCRIPT else [*folders, *sys.path])
    if code.files:
        what = f"today's code ({listed(map(str, code.files.values()), 3)})"
        _warn_if_other(provenance, code.sha256, what, reads.notify)
    if copy is not None and (project := _project_of(copy, [*folders, *map(Path, sys.path)])):
        reads.expected |= {(project / name).resolve() for name in copy.code.contents}
        if changed := [name for name in _changed_files(copy, project) if name not in code.files]:
            reads.notify(
                f"warning: these files differ from those that made this model: {listed(changed, len(changed))}"
            )
    elif entrypoint == SCRIPT:
        reads.notify(_unrecorded("today's code"))
    # An installed package stays imported.
    root = next((folder for folder in folders if code_of(entrypoint, [folder]).files), None)
    with _importing(folders, root or Path(), code.files if root else (), entrypoint):
        yield


@contextmanager
def code_for_program(
    provenance: Provenance, entrypoint: str, notify: Notify, *, is_current: bool, option: str
) -> Iterator[str]:
    """Choose the code for a program that has the project in its search path, and may need the project's other files.

    Yields the entrypoint of that code. `option` is how the user sets `is_current`.
    """
    copy = provenance.copy
    reads = FileReads(notify, expected={provenance.folder.root.resolve()} if provenance.folder else set())
    if is_current or copy is None or not copy.code.files:
        with current_code(provenance, entrypoint, [], reads), reads.applied():
            yield entrypoint
        return

    project = _project_of(copy, list(map(Path, sys.path)))
    changed = _changed_files(copy, project) if project else []
    if project is None or changed:
        cause = f", because these files have changed: {listed(changed, len(changed))}; {option} uses today's"
        notify(f"using the run's copy of the code{cause if changed else ''}")
        with kept_code(provenance, copy, project or provenance.project, reads), reads.applied():
            yield copy.entrypoint
        return

    # The project's own files are used, so that the program keeps the modules that it has imported.
    if copy.entrypoint != SCRIPT:
        _warn_if_other(provenance, copy.code.sha256, "today's code", notify)
    reads.expected |= {(project / name).resolve() for name in copy.code.contents}
    reads.projects = [project.resolve()]
    with _importing(_search_path(copy, project, []), project, (), entrypoint), reads.applied():
        yield copy.entrypoint


def _project_of(copy: CodeCopy, search_path: Sequence[Path]) -> Path | None:
    """Return the folder with today's version of a copy. The search path has that folder, or one of its subfolders."""
    folders = [absolute_path(folder) for folder in search_path]
    for folder in [*folders, *folders[0].parents]:
        if any((folder / name).is_file() for name in copy.code.files) and not is_installed(folder):
            return folder
    return None


def _changed_files(copy: CodeCopy, project: Path) -> list[str]:
    contents = copy.code.contents.items()
    return [name for name, kept in contents if not (project / name).is_file() or (project / name).read_bytes() != kept]


def _search_path(copy: CodeCopy, folder: Path, projects: Sequence[Path]) -> list[Path]:
    """Return where to import from if the copy is in `folder`: there, beside a script, and in the subfolders that the
    calling program searches in today's projects."""
    searched = [absolute_path(entry) for entry in sys.path if not is_installed(absolute_path(entry))]
    subfolders = [entry.relative_to(root) for entry in searched for root in projects if entry.is_relative_to(root)]
    script_folder = Path(copy.code.script).parent
    # A script in a package was probably started with -m, which does not search the script's folder.
    is_in_package = (script_folder / "__init__.py").as_posix() in copy.code.files
    own = [Path(), script_folder] if is_in_package else [script_folder, Path()]
    return [folder / subfolder for subfolder in dict.fromkeys([*own, *subfolders])]


def _unrecorded(what: str) -> str:
    """Return the note for code that cannot be compared with the code that made the model."""
    return f"note: nothing records which code made this model; {what} must be the same, or the results are wrong"


def _warn_if_other(provenance: Provenance, sha256: str, what: str, notify: Notify) -> None:
    """Warn unless the code with this digest is known to have made the model."""
    history = provenance.history
    if provenance.version is None and len({copy.code.sha256 for copy in history.copies.values()}) > 1:
        notify(f"warning: the code has changed during the run, and {what} may not be the one that made this file")
        return
    digests = history.digests_of(provenance.version)
    if not digests and provenance.copy is not None and provenance.copy.code.sha256:
        digests = {provenance.copy.code.sha256}
    if not digests:
        notify(_unrecorded(what))
    elif sha256 not in digests:
        trained = listed(sorted(digest[:SHOWN_DIGITS] for digest in digests))
        notify(
            f"warning: {what} differs from the code that made this model (digest {sha256[:SHOWN_DIGITS]} instead of "
            f"{trained}); if the model or its inputs were changed, the results are wrong"
        )


@contextmanager
def _importing(folders: Sequence[Path], root: Path, files: Collection[str], entrypoint: str) -> Iterator[None]:
    """Import from `folders` first, and restore the search path and the modules afterwards.

    `files` are in `root`. The calling program may have imported other modules of their names, or may use several runs.
    """
    paths = [root / name for name in files]
    tops = {path.relative_to(folder).parts[0] for path in paths for folder in folders if path.is_relative_to(folder)}
    packages = {top.removesuffix(".py") for top in tops}
    main_package = entrypoint.replace(":", ".").partition(".")[0]
    absolute_paths = set(map(absolute_path, paths))
    stems = {Path(part).stem for name in files for part in name.split("/")}

    def remove_modules() -> dict[str, object]:
        libraries = {name for name in packages if name in sys.stdlib_module_names or is_installed(_file_of(name))}
        own = packages - (libraries - {main_package}) - {*OWN_PACKAGES, "__main__"}
        # Code that extends the search path imports its files under further names.
        similar = [name for name in list(sys.modules) if name.partition(".")[0] in stems]
        names = [name for name in similar if name.partition(".")[0] in own or _file_of(name) in absolute_paths]
        return {name: sys.modules.pop(name) for name in names if name != "__main__"}

    search_path = list(sys.path)
    earlier_modules = remove_modules()
    other_modules = set(sys.modules)
    sys.path[:0] = [str(folder.absolute()) for folder in folders]
    put_standard_library_first(entrypoint)
    importlib.invalidate_caches()
    try:
        yield
    finally:
        remove_modules()
        # The code may have imported further files of its folder, whose names another run can use too.
        for name in sys.modules.keys() - other_modules if files else ():
            file = _file_of(name)
            if file.is_relative_to(root.absolute()) and not is_installed(file) and not name.startswith("metisfl"):
                del sys.modules[name]
        sys.modules.update(earlier_modules)  # type: ignore[arg-type]
        sys.path[:] = search_path


def _file_of(module: str) -> Path:
    """Return the file of an imported module, or an empty path. This does not load a lazy module."""
    file = inspect.getattr_static(sys.modules.get(module), "__file__", None)
    return Path(file if isinstance(file, str) else "")
