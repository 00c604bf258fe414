"""Makes the code that has made a model importable, and warns if only other code is at hand."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from metisfl.host.search_path import put_standard_library_first
from metisfl.text import listed
from metisfl.user_code.code_digest import OWN_PACKAGES, SHOWN_DIGITS, code_of
from metisfl.user_code.kept_code import CodeCopy
from metisfl_driver.prediction import Notify
from metisfl_driver.prediction.stored import Provenance


@contextmanager
def kept_code(provenance: Provenance, copy: CodeCopy, beside: Sequence[Path], notify: Notify) -> Iterator[None]:
    """Let the block import the run's copy of the code. The other files of the folders `beside` appear next to it."""
    _warn_if_other(provenance, copy.code.sha256, "the run's copy of the code", notify)
    with TemporaryDirectory(prefix="metisfl-code-") as name:
        folder = Path(name)
        _write(copy.code.files, folder)
        for other in beside:
            _link_missing(other.absolute(), folder)
        with _importing([folder], copy.code.files, copy.entrypoint):
            yield


@contextmanager
def current_code(provenance: Provenance, entrypoint: str, folders: Sequence[Path], notify: Notify) -> Iterator[None]:
    """Let the block import today's code, from `folders` or from an installed package."""
    code = code_of(entrypoint, [*folders, *sys.path])
    if code.files:
        _warn_if_other(provenance, code.sha256, f"today's code ({listed(map(str, code.files.values()), 3)})", notify)
    # An installed package stays imported.
    is_in_folders = bool(code_of(entrypoint, folders).files)
    with _importing(folders, code.files if is_in_folders else (), entrypoint):
        yield


def code_for_program(
    provenance: Provenance, entrypoint: str, notify: Notify, *, is_current: bool, option: str
) -> tuple[AbstractContextManager[None], str]:
    """Choose the code for a program that has the project in its search path, and may need the project's other files.

    Returns a context in which that code is imported, and its entrypoint. `option` is how the user sets `is_current`.
    """
    copy = provenance.copy
    today = code_of(entrypoint, sys.path)
    if is_current or copy is None or not copy.code.files or copy.code.sha256 == today.sha256:
        return current_code(provenance, entrypoint, [], notify), entrypoint

    notify(f"using the run's copy of the code, because it has changed since; {option} uses today's instead")
    # The code may look for its data and settings beside its own files.
    beside = [file.parents[name.count("/")] for name, file in today.files.items()][:1]
    return kept_code(provenance, copy, beside, notify), copy.entrypoint


def unrecorded(what: str) -> str:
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
        notify(unrecorded(what))
    elif sha256 not in digests:
        trained = listed(sorted(digest[:SHOWN_DIGITS] for digest in digests))
        notify(
            f"warning: {what} differs from the code that made this model (digest {sha256[:SHOWN_DIGITS]} instead of "
            f"{trained}); if the model or its inputs were changed, the results are wrong"
        )


def _write(files: Mapping[str, bytes], folder: Path) -> None:
    for name, content in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(content)


def _link_missing(source: Path, target: Path) -> None:
    """Add links to `target` for all that only `source` has, so that code finds the files that lay beside it."""
    for entry in source.iterdir() if source.is_dir() else ():
        place = target / entry.name
        if place.is_symlink() or entry.name == "__pycache__":
            continue
        if place.is_dir():
            _link_missing(entry, place)
        elif not place.exists():
            with suppress(OSError):  # Windows may not allow links, and the code may not need them.
                place.symlink_to(entry)


@contextmanager
def _importing(folders: Sequence[Path], files: Collection[str], entrypoint: str) -> Iterator[None]:
    """Import from `folders` first, and restore the search path and the modules afterwards.

    The calling program may have imported other modules with the names of `files`, or may use several runs.
    """
    packages = {name.partition("/")[0].removesuffix(".py") for name in files} - set(OWN_PACKAGES)
    packages -= sys.stdlib_module_names - {entrypoint.replace(":", ".").partition(".")[0]}

    def remove_modules() -> dict[str, object]:
        return {name: sys.modules.pop(name) for name in list(sys.modules) if name.partition(".")[0] in packages}

    search_path = list(sys.path)
    earlier_modules = remove_modules()
    sys.path[:0] = [str(folder.absolute()) for folder in folders]
    put_standard_library_first(entrypoint)
    importlib.invalidate_caches()
    try:
        yield
    finally:
        remove_modules()
        sys.modules.update(earlier_modules)  # type: ignore[arg-type]
        sys.path[:] = search_path
