"""Identifies the code behind an entrypoint without importing it."""

from __future__ import annotations

import ast
import codecs
import hashlib
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

SHOWN_DIGITS = 10
"""Length of a digest in messages."""

OWN_PACKAGES = ("metisfl", "metisfl_learner")
INSTALL_FOLDERS = ("site-packages", "dist-packages")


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
        root = next((Path(folder) for folder in folders if _module_file(Path(folder), module)), None)
        sources = {} if root is None else _read_sources(root, module)
    except OSError:
        return Code("", {})
    if root is None:
        return Code("", {})
    return Code(digest_of(entrypoint, sources), {name: root.absolute() / name for name in sources})


def digest_of(entrypoint: str, sources: Mapping[str, bytes]) -> str:
    """Return the SHA-256 of an entrypoint and of files, which are given by their names."""
    digest = hashlib.sha256(entrypoint.encode())
    for name, source in sorted(sources.items()):
        digest.update(f"\0{name}\0{len(source)}\0".encode() + source)
    return digest.hexdigest()


def _read_sources(root: Path, first: str) -> dict[str, bytes]:
    """Read the module `first` and all modules below `root` that it imports, and return their content by file name."""
    package = first.partition(".")[0]
    if package in OWN_PACKAGES:
        # For one of MetisFL's own examples, only its file counts. The rest of the package differs between releases,
        # which may take part together.
        name = str(_module_file(root, first))
        return {name: _read_normalised(root / name)}

    sources: dict[str, bytes] = {}
    pending = [first]
    seen = set()
    while pending:
        module = pending.pop()
        top_package = module.partition(".")[0]
        is_library = top_package in OWN_PACKAGES or (root.name in INSTALL_FOLDERS and top_package != package)
        if not module or module in seen or is_library:
            continue
        seen.add(module)

        # Importing a module also imports the package that contains it.
        pending.append(module.rpartition(".")[0])
        if file := _module_file(root, module):
            sources[file] = _read_normalised(root / file)
            pending += _imported_names(sources[file], package=file.split("/")[:-1])
    return sources


def _module_file(root: Path, module: str) -> str | None:
    """Return the path of a module's file relative to `root`, or None if the module is not in that folder."""
    stem = module.replace(".", "/")
    return next((name for name in (f"{stem}/__init__.py", f"{stem}.py") if (root / name).is_file()), None)


def _read_normalised(file: Path) -> bytes:
    """Read a file without its byte-order mark, and with Windows line endings converted to line feeds."""
    return file.read_bytes().removeprefix(codecs.BOM_UTF8).replace(b"\r\n", b"\n")


def _imported_names(source: bytes, package: list[str]) -> Iterator[str]:
    """Yield the names that the source imports and that may be modules. Code that cannot be parsed yields nothing."""
    try:
        tree = ast.parse(source)
    except (SyntaxError, ValueError, RecursionError):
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
