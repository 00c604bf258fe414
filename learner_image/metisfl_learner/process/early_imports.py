"""Which libraries the fork server may import for an entrypoint, found without running the user's code."""

from __future__ import annotations

import ast
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from importlib.machinery import PathFinder
from importlib.util import resolve_name
from pathlib import Path
from pkgutil import iter_modules

FORK_SAFE = ("numpy", "scipy", "sklearn", "torch", "metisfl_learner")
"""Packages that are known not to start threads when they are imported."""

_NOT_THE_USERS = {*FORK_SAFE, "metisfl", *sys.stdlib_module_names}
_INSTALLED = {"site-packages", "dist-packages"}
_ENVIRONMENT = {"environ", "environb", "putenv", "unsetenv", "load_dotenv"}
_IMPORT_SYSTEM = {
    "sys.path",
    "sys.meta_path",
    "sys.*",
    "site.*",
    "site.addsitedir",
    "importlib",
    "runpy",
    "__import__",
    "exec",
}


def early_imports(module: str, others: Iterable[str] = ()) -> list[str]:
    """The modules of FORK_SAFE that `module` imports, and `others`.

    Libraries read their environment variables when they are imported. The result is therefore empty if the user's code
    may change a variable, or may import code that is not found here. Other installed packages are not examined.
    """
    if _package(module) in FORK_SAFE:
        return [module, *others]
    try:
        code = _users_code(module)
    except (OSError, ImportError):
        return []
    if any(_may_change_variables(each) or _may_import_other_code(each) for each in code.values()):
        return []
    imported = _imports(code[module].body, "") if module in code else ()
    return [*(name for name, _ in imported if _package(name) in FORK_SAFE), *others]


def _package(module: str) -> str:
    return module.partition(".")[0]


def _users_code(module: str) -> dict[str, ast.Module]:
    """The module, its parents, and whatever these import from its own package or from folders of the user.

    Raises OSError or ImportError if one of them has no source file, for example in an archive.
    """
    code, seen, waiting = {}, {""}, [module]
    while waiting:
        if (name := waiting.pop()) in seen or _package(name) in _NOT_THE_USERS:
            continue
        seen.add(name)
        waiting.append(parent := name.rpartition(".")[0])
        if (file := _file(name)) and (_package(name) == _package(module) or _INSTALLED.isdisjoint(file.parts)):
            if file.suffix != ".py":
                raise ImportError(f"{file} is compiled")
            # The learner reports a module that cannot be parsed.
            with suppress(SyntaxError, ValueError):
                code[name] = ast.parse(file.read_bytes())
                for source, members in _imports(ast.walk(code[name]), name if file.stem == "__init__" else parent):
                    waiting += [source, *(f"{source}.{member}" for member in members)]
                    waiting += _submodules(source) if "*" in members else ()
    return code


def _submodules(package: str) -> list[str]:
    """A star imports those that `__all__` names."""
    file = _file(package)
    folders = [str(file.parent)] if file and file.stem == "__init__" else []
    return [each.name for each in iter_modules(folders, f"{package}.")]


def _file(module: str) -> Path | None:
    package, *names = module.split(".")
    # A package that is installed as editable may have a finder of its own.
    spec = next(
        filter(None, (finder.find_spec(package, None) for finder in sys.meta_path if hasattr(finder, "find_spec"))),
        None,
    )
    for name in names:
        spec = spec and PathFinder.find_spec(name, list(spec.submodule_search_locations or ()))
    return Path(spec.origin) if spec and spec.has_location and spec.origin else None


def _imports(nodes: Iterable[ast.AST], package: str) -> Iterator[tuple[str, list[str]]]:
    """Each module that these statements of a module in `package` import, with the names that they take from it."""
    for node in nodes:
        if isinstance(node, ast.Import):
            yield from ((alias.name, []) for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            with suppress(ImportError):
                source = resolve_name("." * node.level + (node.module or ""), package)
                yield source, [alias.name for alias in node.names]


def _may_change_variables(code: ast.Module) -> bool:
    """Whether it uses the environment for anything other than reading one variable."""
    only_read = {
        node.value
        for node in ast.walk(code)
        if (isinstance(node, ast.Subscript) and isinstance(node.ctx, ast.Load))
        or (isinstance(node, ast.Attribute) and node.attr == "get")
    }
    names = (getattr(node, field, "") for node in set(ast.walk(code)) - only_read for field in ("id", "attr", "name"))
    return any(name in _ENVIRONMENT for name in names)


def _may_import_other_code(code: ast.Module) -> bool:
    """Whether it changes where modules are searched, or runs code without an import statement."""
    renamed = {node.asname: node.name for node in ast.walk(code) if isinstance(node, ast.alias)}
    used = {node.id for node in ast.walk(code) if isinstance(node, ast.Name)}
    for node in ast.walk(code):
        if isinstance(node, ast.Attribute):
            owner = getattr(node.value, "id", getattr(node.value, "attr", ""))
            used.add(f"{renamed.get(owner, owner)}.{node.attr}")
    for source, members in _imports(ast.walk(code), ""):
        used |= {_package(source), *(f"{source}.{member}" for member in members)}
    return not used.isdisjoint(_IMPORT_SYSTEM)
