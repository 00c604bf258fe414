"""Lets libraries see the environment variables that the user's module sets, although they were preloaded.

A library reads its variables when it is imported, and a forked learner has imported it before the user's module runs.
So the fork starts again as a new interpreter as soon as that module changes a variable, by whatever means.
"""

import inspect
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from metisfl.launcher import child
from metisfl.user_code.code_digest import INSTALL_FOLDERS, is_built_in


@contextmanager
def restart_if_variables_change(entrypoint: str) -> Iterator[None]:
    """Replace a forked process by a new interpreter if the user's code changes a variable while the block imports it.

    Nothing before the block may have an effect that must not be repeated.
    """
    if child.fork_server is None:
        yield
        return
    package = entrypoint.replace(":", ".").partition(".")[0]
    putenv, unsetenv = os.putenv, os.unsetenv

    def restart_unless_same(name: Any, value: str | None) -> None:
        if os.environ.get(os.fsdecode(name)) != value and _is_importing_own_code(package):
            child.start_anew()

    def watched_putenv(name: Any, value: Any, /) -> None:
        restart_unless_same(name, os.fsdecode(value))
        putenv(name, value)

    def watched_unsetenv(name: Any, /) -> None:
        restart_unless_same(name, None)
        unsetenv(name)

    # `os.environ` calls these. An audit hook could not be removed, and would slow the training down.
    os.putenv, os.unsetenv = watched_putenv, watched_unsetenv
    try:
        yield
    finally:
        os.putenv, os.unsetenv = putenv, unsetenv


def _is_importing_own_code(package: str) -> bool:
    """Return whether the innermost module that is being imported is the user's. Many libraries set variables too."""
    frame = inspect.currentframe()
    while frame is not None and frame.f_code.co_name != "<module>":
        frame = frame.f_back
    if frame is None or is_built_in(module := frame.f_globals.get("__name__", "")):
        return False
    is_installed = any(part in INSTALL_FOLDERS for part in Path(frame.f_code.co_filename).parts)
    return not is_installed or module.partition(".")[0] == package
