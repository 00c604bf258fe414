"""What a process and all its descendants use together. It reads Linux's /proc."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

_ENDED = (FileNotFoundError, ProcessLookupError)


def total_cpu_seconds(root: int) -> float:
    """The CPU time, including that of descendants that have ended."""
    return _total(root, _cpu_seconds)


def total_memory_bytes(root: int) -> int:
    """The proportional set size, which counts shared pages once."""
    return int(_total(root, _proportional_bytes))


def _total(process: int, figure: Callable[[int], float]) -> float:
    total = 0.0
    with suppress(*_ENDED):
        total += figure(process)
        for child in _children(process):
            total += _total(child, figure)
    return total


def _children(process: int) -> list[int]:
    children: list[int] = []
    for thread in Path(f"/proc/{process}/task").iterdir():
        with suppress(*_ENDED):
            children += map(int, (thread / "children").read_text().split())
    return children


def _cpu_seconds(process: int) -> float:
    """The user and system time of a process, and of the children that it has waited for. See proc(5)."""
    fields = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()
    return sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")


def _proportional_bytes(process: int) -> int:
    _, found, rest = Path(f"/proc/{process}/smaps_rollup").read_text().partition("\nPss:")
    return 1024 * int(rest.split()[0]) if found else 0
