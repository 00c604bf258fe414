"""Identifies the code behind an entrypoint without importing it."""

import ast
import codecs
import hashlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path

SHOWN_DIGITS = 10
"""Length of a digest in messages."""

OWN_PACKAGES = ("metisfl", "metisfl_learner")
INSTALL_FOLDERS = ("site-packages", "dist-packages")

Reader = Callable[[str], bytes | None]
"""A function that returns the content of a folder's file, or None if it has no file of that name."""


@dataclass(frozen=True)
class Code:
    """The code behind an entrypoint. `sha256` is empty if it has no readable Python file. `files` are by their names,
    such as `nets/small.py`."""

    sha256: str
    files: Mapping[str, Path]


def code_of(entrypoint: str, folders: Iterable[str | Path]) -> Code:
    """Return the files and the digest of the code behind `entrypoint` (module:Class).

    The code is its module in the first of `folders` that has it, and every module of that folder that it imports,
    directly or indirectly, also inside of functions. Installed libraries, data files and modules whose names are
    computed are not included. The digest depends neither on the folder's place nor on line endings.
    """
    module = entrypoint.partition(":")[0]
    try:
        for root in map(Path, folders):
            read = partial(_read, root)
            if (file := _module_file(module, read)) is None:
                continue
            # For one of MetisFL's own examples, only its file counts. The rest of the package differs between
            # releases, which may take part together.
            sources = imported_sources([module], read, is_installed=root.name in INSTALL_FOLDERS)
            sources = sources or {file: _normalised((root / file).read_bytes())}
            return Code(digest_of(entrypoint, sources), {name: root.absolute() / name for name in sources})
    except OSError:
        pass
    return Code("", {})


def is_built_in(entrypoint: str) -> bool:
    """Return whether an entrypoint or a module is part of MetisFL."""
    return entrypoint.replace(":", ".").partition(".")[0] in OWN_PACKAGES


def digest_of(entrypoint: str, sources: Mapping[str, bytes]) -> str:
    """Return the SHA-256 of an entrypoint and of files, which are given by their names."""
    digest = hashlib.sha256(entrypoint.encode())
    for name, source in sorted(sources.items()):
        digest.update(f"\0{name}\0{len(source)}\0".encode() + source)
    return digest.hexdigest()


def imported_sources(modules: Iterable[str], read: Reader, *, is_installed: bool = False) -> dict[str, bytes]:
    """Return the files of `modules` and of all that they import from one folder, with line feeds, by their names.

    If the folder `is_installed`, its other packages are libraries.
    """
    sources: dict[str, bytes] = {}
    pending = list(modules)
    packages = {module.partition(".")[0] for module in pending}
    seen = set()
    while pending:
        module = pending.pop()
        is_library = is_built_in(module) or (is_installed and module.partition(".")[0] not in packages)
        if not module or module in seen or is_library:
            continue
        seen.add(module)

        # Importing a module also imports the package that contains it.
        pending.append(module.rpartition(".")[0])
        if file := _module_file(module, read):
            sources[file] = _normalised(read(file) or b"")
            pending += imported_names(sources[file], package=file.split("/")[:-1])
    return sources


def _module_file(module: str, read: Reader) -> str | None:
    """Return the name of a module's file, or None if the folder does not have it."""
    stem = module.replace(".", "/")
    return next((name for name in (f"{stem}/__init__.py", f"{stem}.py") if read(name) is not None), None)


def _read(root: Path, name: str) -> bytes | None:
    return (root / name).read_bytes() if (root / name).is_file() else None


def _normalised(source: bytes) -> bytes:
    """Return a source without its byte-order mark, and with Windows line endings converted to line feeds."""
    return source.removeprefix(codecs.BOM_UTF8).replace(b"\r\n", b"\n")


def imported_names(source: bytes, package: list[str]) -> Iterator[str]:
    """Yield the names that the source imports and that may be modules. Code that cannot be parsed yields nothing."""
    try:
        tree = ast.parse(source)
    except SyntaxError, ValueError, RecursionError:
        return
    for node in ast.walk(tree):
        match node:
            case ast.Import(names=names):
                yield from (alias.name for alias in names)
            case ast.ImportFrom(module=module, names=names, level=level):
                # A relative import starts in this package, and goes up by one for each further dot.
                base = package[: len(package) - level + 1] if level else []
                if module:
                    base = [*base, module]
                yield from (".".join([*base, alias.name]) for alias in names)
            case ast.Call(
                func=ast.Name(id="import_module") | ast.Attribute(attr="import_module"),
                args=[ast.Constant(value=str(name)), *_],
            ) if all(part.isidentifier() for part in name.split(".")):
                yield name
