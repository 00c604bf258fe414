"""Determines how much memory this process may use. A pod's limit is a cgroup limit, which the machine's total does not
show."""

from __future__ import annotations

from pathlib import Path

from metisfl.host.platforms import physical_memory
from metisfl_controller import cgroups

_FILES = {1: "memory.limit_in_bytes", 2: "memory.max"}


def available_memory(root: Path = cgroups.ROOT, proc: Path = cgroups.PROC) -> int:
    """The machine's memory, or the smallest cgroup limit (version 1 or 2) of this process, in bytes."""
    limits = [physical_memory()]
    for version, folder in cgroups.folders("memory", root, proc):
        if (limit := _read_limit_bytes(folder / _FILES[version])) is not None:
            limits.append(limit)
    return min(limits)


def _read_limit_bytes(file: Path) -> int | None:
    try:
        text = file.read_text().strip()
    except OSError:
        return None
    # Version 1 represents "no limit" by a very large number, which has no effect on the minimum.
    return int(text) if text.isdigit() else None
