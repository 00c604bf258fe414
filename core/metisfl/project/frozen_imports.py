"""The `sitecustomize` of a local run's processes, which keeps any edit of a study's files from reaching its model.

Imports get the frozen modules, under the project's own paths. So `__file__` and tracebacks name the project, and what
the code writes there is never anywhere else. No other reader can be given the frozen content, so a change is an error:
when Python opens the file, and for a listed file also at the event `CHECK`, whatever program may have read it.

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
"""The file beside the copy of this one that has the arguments of `_install`."""

CHECK = "metisfl.check_files"
"""The event for `sys.audit` that raises RuntimeError if a listed file has changed."""


def _install(contents: dict[str, bytes], modules: set[str], listed: dict[str, bytes]) -> None:
    """`contents` has all frozen files by their real paths. `modules` are those that are known to be imported, whose
    sources may be opened after an edit, because libraries show and copy them. `listed` has the files for `CHECK`."""
    names = set(map(os.path.basename, contents))
    get_code, open_code = SourceFileLoader.get_code, io.open_code

    def frozen(path: str) -> bytes | None:
        return contents.get(os.path.realpath(path)) if os.path.basename(path) in names else None

    def imported(path: str) -> bytes | None:
        if (source := frozen(path)) is not None:
            modules.add(os.path.realpath(path))
            _announce(source, path)
        return source

    def frozen_code(loader: SourceFileLoader, name: str) -> CodeType | None:
        source = imported(loader.path)
        return get_code(loader, name) if source is None else compile(source, loader.path, "exec", dont_inherit=True)

    def open_frozen(path: str) -> Any:
        source = imported(path)
        return open_code(path) if source is None else io.BytesIO(source)

    def audit(event: str, arguments: tuple[Any, ...]) -> None:
        if event == "open" and isinstance(arguments[0], (str, os.PathLike)):
            path, is_read = os.fsdecode(arguments[0]), not arguments[2] & (os.O_WRONLY | os.O_CREAT)
            if is_read and (content := frozen(path)) is not None and os.path.realpath(path) not in modules:
                _require(path, content)
        elif event == CHECK:
            for path, content in listed.items():
                _require(path, content)
        elif event == "cpython.run_file" and (source := imported(path := arguments[0])) and source != _read(path):
            # The interpreter reads its script without a loader.
            main = sys.modules["__main__"]
            main.__file__ = path
            exec(compile(source, path, "exec", dont_inherit=True), vars(main))
            sys.exit()

    SourceFileLoader.get_code = frozen_code  # type: ignore[method-assign, assignment]
    io.open_code = open_frozen  # A spawned worker reads the script with this.
    if frozen(sys.argv[0]) or contents.keys() - modules:
        sys.addaudithook(audit)


def _read(path: str) -> bytes | None:
    try:
        with open(os.fsencode(path), "rb") as file:  # The audit hook ignores a path of bytes.
            return file.read()
    except FileNotFoundError:
        return None


def _require(path: str, content: bytes) -> None:
    if _read(path) != content:
        raise RuntimeError(
            f"{path} has changed since the run started, and the run keeps the earlier content; "
            "undo the change or keep it, and resume the run"
        )


def _announce(source: bytes, path: str) -> None:
    """Tell the tools that know code by its file which source runs: tracebacks, `inspect` and Numba's cache."""
    import linecache
    from importlib.util import decode_source

    try:
        # TorchScript compiles what `inspect` returns.
        linecache.cache[path] = (len(source), None, io.StringIO(decode_source(source)).readlines(), path)
    except (SyntaxError, UnicodeError):
        return  # The compiler names the line.
    if b"numba" in source and _read(path) != source:
        # Numba knows its cached code by the date of today's file, so later programs would run the frozen functions.
        os.environ["NUMBA_CACHE_DIR"] = cache = f"{os.path.dirname(__file__)}/numba"
        if config := sys.modules.get("numba.core.config"):
            vars(config)["CACHE_DIR"] = cache


if __name__ == "sitecustomize":
    _folder = os.path.dirname(__file__)
    with open(f"{_folder}/{CONTENTS}", "rb") as _file:
        _install(*marshal.load(_file))
    # This module hides the one of the system or the user. A run that a run has started has two like this.
    _hidden = PathFinder.find_spec(__name__, [entry for entry in sys.path if not os.path.exists(f"{entry}/{CONTENTS}")])
    if _hidden and _hidden.loader:
        from importlib.util import module_from_spec

        sys.modules[__name__] = module_from_spec(_hidden)
        _hidden.loader.exec_module(sys.modules[__name__])
