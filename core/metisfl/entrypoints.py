"""Entrypoints, `module:Class`, that were written as the name of a file."""

from __future__ import annotations

import re

_FILE_AND_CLASS = re.compile(r"(?:\./)?((?:\w+/)*\w+)\.py:(\w+)")


def suggest_entrypoint(written: str) -> str | None:
    """`module:Class` for an entrypoint that was written as a file name, such as `learner.py:MyLearner`."""
    found = _FILE_AND_CLASS.fullmatch(written)
    return f"{found[1].replace('/', '.')}:{found[2]}" if found else None
