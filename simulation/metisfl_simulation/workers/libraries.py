"""Imports the libraries of a user's module without running that module.

A module may download or write its data when it is imported, and a worker that imports it at the same time could read
half of a file. Nearly all the time of an import goes into libraries, which all workers can load side by side.
"""

import ast
import sys
from collections.abc import Iterator
from importlib.machinery import PathFinder
from pathlib import Path

from metisfl.user_code.code_digest import INSTALL_FOLDERS, OWN_PACKAGES


def import_libraries_of(module: str) -> None:
    """Run the imports of libraries with which a module begins, and raise what they raise.

    This ends at the first other statement, which may prepare the next import, for example by setting KERAS_BACKEND.
    """
    package = module.partition(".")[0]
    for statement in _statements(module):
        match statement:
            case ast.Expr(value=ast.Constant()):
                continue  # This is a docstring.
            case ast.Import():
                names = [alias.name for alias in statement.names]
            case ast.ImportFrom(module=str(name), level=0):
                names = [name]
            case _:
                return
        packages = {name.partition(".")[0] for name in names}
        if package in packages or not all(map(_is_library, packages)):
            return
        exec(compile(ast.Module([statement], []), module, "exec"), {})


def _statements(module: str) -> Iterator[ast.stmt]:
    """Yield the top-level statements of a module's packages and of the module, as far as their source is found."""
    folders = sys.path
    for name in module.split("."):
        spec = PathFinder.find_spec(name, folders)
        if spec is None:
            return
        if spec.origin is not None:
            if not spec.origin.endswith(".py"):
                return
            yield from ast.parse(Path(spec.origin).read_bytes()).body
        folders = list(spec.submodule_search_locations or ())


def _is_library(package: str) -> bool:
    if package in OWN_PACKAGES or package in sys.modules:
        return True
    spec = PathFinder.find_spec(package)
    if spec is None or spec.origin is None:
        return package in sys.builtin_module_names
    origin = Path(spec.origin)
    return origin.is_relative_to(Path(ast.__file__).parent) or any(part in INSTALL_FOLDERS for part in origin.parts)
