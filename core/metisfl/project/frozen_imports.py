"""The `sitecustomize` of a local run's processes. They import a study's frozen modules under the project's own paths.

So `__file__` and tracebacks name the project, and what the code writes there is never anywhere else. Other files cannot
be replaced for every library, so reading a listed file that has changed is an error. So is `exec` of a changed source.

Python runs a copy of this file at its start, also for a script or a spawned worker. That may be another Python
without MetisFL, and the user's modules may shadow the standard library, so it imports little.
"""

# ruff: noqa: PTH110, PTH119, PTH120, PTH123

from __future__ import annotations

import io
import marshal
import os
import sys
from importlib.machinery import PathFinder, SourceFileLoader

TYPE_CHECKING = False
if TYPE_CHECKING:
    from types import CodeType
    from typing import Any

CONTENTS = "contents.marshal"
"""The file beside the copy of this one that has the frozen contents, by the real paths of the project's files."""


def _install(contents: dict[str, bytes]) -> None:
    names = set(map(os.path.basename, contents))
    get_code, open_code = SourceFileLoader.get_code, io.open_code
    edited_sources: dict[tuple[bytes, ...], str] = {}  # The paths of those that were opened, by today's lines.

    def frozen(path: str) -> bytes | None:
        return contents.get(os.path.realpath(path)) if os.path.basename(path) in names else None

    def has_changed(path: str) -> bool:
        return (content := frozen(path)) is not None and _read(path) != content

    def frozen_code(loader: SourceFileLoader, name: str) -> CodeType | None:
        source = frozen(loader.path)
        return get_code(loader, name) if source is None else _compiled(source, loader.path)

    def open_frozen(path: str) -> Any:
        source = frozen(path)
        return open_code(path) if source is None else io.BytesIO(source)

    def audit(event: str, arguments: tuple[Any, ...]) -> None:
        if event == "open" and isinstance(arguments[0], (str, os.PathLike)):
            path = os.fsdecode(arguments[0])
            if not arguments[2] & (os.O_WRONLY | os.O_CREAT) and has_changed(path):
                if not path.endswith(".py"):
                    raise _changed(path)
                # A source may be copied or shown, as long as it does not run.
                edited_sources[tuple(_read(path).splitlines())] = path
        elif event == "compile" and edited_sources and isinstance(arguments[0], bytes):
            edited = edited_sources.get(tuple(arguments[0].splitlines()))
            if edited and arguments[1] != "<unknown>":  # That is ast.parse, which runs nothing.
                raise _changed(edited)
        elif event == "cpython.run_file" and has_changed(arguments[0]):
            # The interpreter reads its script without a loader.
            main = sys.modules["__main__"]
            main.__file__ = arguments[0]
            exec(_compiled(contents[os.path.realpath(arguments[0])], arguments[0]), vars(main))
            sys.exit()

    SourceFileLoader.get_code = frozen_code  # type: ignore[method-assign, assignment]
    io.open_code = open_frozen  # A spawned worker reads the script with this.
    if frozen(sys.argv[0]) or any(
        not path.endswith(".py") or b"exec(" in content for path, content in contents.items()
    ):
        sys.addaudithook(audit)


def _read(path: str) -> bytes:
    with open(os.fsencode(path), "rb") as file:  # The audit hook ignores a path of bytes.
        return file.read()


def _changed(path: str) -> RuntimeError:
    return RuntimeError(
        f"{path} has changed since the run started, and the run keeps the earlier content; "
        "undo the change or keep it, and resume the run"
    )


def _compiled(source: bytes, path: str) -> CodeType:
    """Compile a source, and let tracebacks and `inspect`, with which TorchScript reads code, show its lines."""
    import linecache
    from importlib.util import decode_source

    if b"numba" in source and _read(path) != source:
        # Numba knows its cached code by the date of today's file, so later programs would run the frozen functions.
        os.environ["NUMBA_CACHE_DIR"] = cache = f"{os.path.dirname(__file__)}/numba"
        if config := sys.modules.get("numba.core.config"):
            vars(config)["CACHE_DIR"] = cache

    code = compile(source, path, "exec", dont_inherit=True)
    linecache.cache[path] = (len(source), None, io.StringIO(decode_source(source)).readlines(), path)
    return code


if __name__ == "sitecustomize":
    _folder = os.path.dirname(__file__)
    with open(f"{_folder}/{CONTENTS}", "rb") as _file:
        _install(marshal.load(_file))
    # This module hides the one of the system or the user. A run that a run has started has two like this.
    _hidden = PathFinder.find_spec(__name__, [entry for entry in sys.path if not os.path.exists(f"{entry}/{CONTENTS}")])
    if _hidden and _hidden.loader:
        from importlib.util import module_from_spec

        sys.modules[__name__] = module_from_spec(_hidden)
        _hidden.loader.exec_module(sys.modules[__name__])
