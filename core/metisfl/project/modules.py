"""Finds the Python files that a study imports, without running them. Pure."""

import pickletools
import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import accumulate, pairwise
from pathlib import Path, PurePosixPath

from metisfl import workspace
from metisfl.spec import FederationSpec
from metisfl.user_code.code_digest import Reader, imported_names, is_built_in

_ENTRYPOINT = re.compile(rb"""["']([\w.]+):[\w.]+["']""")
"""A text such as "server_app:app", by which a rule names the Flower app that it runs."""

_OTHER_IMPORT = re.compile(
    rb"""\bimport_module\((?!["']\w[\w.]*["']\))|\b__import__\((?:["'](\w+)[\w.]*["']\))?"""
    rb"|\b(?:spec_from_file_location|runpy|pydoc|sys\.path)"
)
"""An import that `imported_files` cannot follow. The group has its package, or is empty if that can be any."""


def imported_files(starts: Iterable[str], read: Reader, scripts: Sequence[str] = ()) -> dict[str, bytes]:
    """Return the files `starts` and `scripts`, and all that they import, by their names. Missing ones are skipped.

    As in Python, modules are also found beside a script.
    """
    folders = {"", *map(posixpath.dirname, scripts)}
    sources: dict[str, bytes] = {}
    pending = [*starts, *scripts]
    seen = set()
    while pending:
        name = pending.pop()
        if name not in seen and (source := read(name)) is not None:
            sources[name] = source
            files = {file for module in _modules_in(name, source) for file in files_of(module)}
            pending += [posixpath.join(folder, file) for folder in folders for file in files]
        seen.add(name)
    return sources


def files_of(module: str) -> Iterator[str]:
    """Yield the names of the files that importing a module or an entrypoint can run, with those of its packages."""
    parts = module.partition(":")[0].split(".")
    if not is_built_in(module) and all(re.fullmatch(r"[-\w]{1,200}", part) for part in parts):
        for stem in accumulate(parts, posixpath.join):
            yield from (f"{stem}/__init__.py", f"{stem}.py")


def script_names(spec: FederationSpec, project: Path) -> Iterator[str]:
    """Yield the names of the project's Python files that the words of the command may mean."""
    for before, word in pairwise(["", *(spec.learner.command or ())]):
        if before in ("-m", "--module"):
            stem = word.replace(".", "/").lstrip("/")
            yield from (f"{stem}/__main__.py", f"{stem}.py")
        elif word.endswith(".py"):
            path = PurePosixPath(word.removeprefix(f"{workspace.DIRECTORY}/").removeprefix(f"{project}/"))
            if not path.is_absolute() and ".." not in path.parts:
                yield str(path)


def possibly_imported(names: Iterable[str], sources: Mapping[str, bytes]) -> list[str]:
    """Return those of the files `names` that the `sources` may import in ways that only a run shows."""
    packages = tuple(package.decode() for source in sources.values() for package in _OTHER_IMPORT.findall(source))
    return [name for name in names if name.startswith(packages)]


def _modules_in(name: str, content: bytes) -> Iterator[str]:
    """Yield the names in a file that may be those of modules."""
    if name.endswith(".pickle"):  # The class of a notebook.
        with suppress(ValueError):  # The learners say that it is damaged.
            yield from (value for _, value, _ in pickletools.genops(content) if isinstance(value, str))
    elif name.endswith(".py"):
        package = name.split("/")[:-1]
        yield ".".join(package)
        yield from (each.removesuffix(".*") for each in imported_names(content, package))
        yield from (each.decode() for each in _ENTRYPOINT.findall(content))
