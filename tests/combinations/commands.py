"""Forked `metisfl` commands (`tests.support.commands`) whose learners record their uploads."""

import os
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import NoReturn

from tests.combinations.learner import record_holds, record_uploads
from tests.support.commands import become_command
from tests.support.processes import Process


def metisfl(folder: Path, log: str, *arguments: str, environment: Mapping[str, str] | None = None) -> Process:
    """Start a command in `folder`. Its output is appended to `<log>.log` there."""
    return Process(partial(_command, folder, arguments), environment or {}, folder / f"{log}.log")


def _command(folder: Path, arguments: Sequence[str]) -> NoReturn:
    record_uploads()
    record_holds()
    become_command(folder, arguments, dict(os.environ))
