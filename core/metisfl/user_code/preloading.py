"""Imports the libraries of a user's code before learners are forked, without running any of that code."""

from __future__ import annotations

import importlib
import os
import sys
from collections.abc import Iterable, Sequence
from importlib.machinery import PathFinder


class _Guard:
    """A finder for `sys.meta_path` that finds nothing, and exits before a module in one of the folders is imported."""

    def __init__(self, folders: Sequence[str]) -> None:
        self._folders = folders

    def find_spec(self, name: str, path: Sequence[str] | None, target: object = None) -> None:
        package = name.partition(".")[0]
        spec = PathFinder.find_spec(name, path)
        if spec is None or spec.origin is None or package.startswith("metisfl"):
            return
        # The package's name is part of the test, because a folder may also contain a virtual environment.
        starts = tuple(f"{folder}{os.sep}{package}{end}" for folder in self._folders for end in (".", os.sep))
        if spec.origin.startswith(starts):
            # A library would catch an ImportError, and then differ from the one in a new process.
            raise SystemExit(f"{spec.origin} would be imported, which is not a library")


def preload(modules: Iterable[str], user_folders: Sequence[str]) -> None:
    """Import the modules. Raises what they raise, and SystemExit if one needs a module in the `user_folders`."""
    guard = _Guard(user_folders)
    sys.meta_path.insert(0, guard)
    try:
        for name in modules:
            importlib.import_module(name)
        if "torch" in sys.modules:
            # The first optimiser would import it, which takes as long as importing PyTorch.
            importlib.import_module("torch._dynamo")
    finally:
        sys.meta_path.remove(guard)
