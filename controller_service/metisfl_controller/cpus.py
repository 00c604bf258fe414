"""Determines how many CPUs this process may use. A pod's limit is a cgroup quota, which os.cpu_count() ignores."""

from __future__ import annotations

import math
from pathlib import Path

from metisfl.host.platforms import usable_processors
from metisfl_controller import cgroups


def available_cpus(root: Path = cgroups.ROOT, proc: Path = cgroups.PROC) -> int:
    """Return the number of CPUs that this process may use, which is at least 1.

    It is the smallest of its CPU affinity and its cgroup quotas (version 1 or 2), rounded up.
    """
    limits = [float(usable_processors())]
    for version, folder in cgroups.folders("cpu", root, proc):
        quota = _quota_v2(folder) if version == 2 else _quota_v1(folder)
        if quota is not None:
            limits.append(quota)
    return max(1, math.ceil(min(limits)))


def _quota_v2(folder: Path) -> float | None:
    """Return the number of CPUs that a cgroup of version 2 allows, or None if it has no readable limit."""
    try:
        quota, period = (folder / "cpu.max").read_text().split()
        return None if quota == "max" else int(quota) / int(period)
    except (OSError, ValueError):
        return None


def _quota_v1(folder: Path) -> float | None:
    """Return the number of CPUs that a cgroup of version 1 allows, or None if it has no readable limit."""
    try:
        quota = int((folder / "cpu.cfs_quota_us").read_text())
        period = int((folder / "cpu.cfs_period_us").read_text())
    except (OSError, ValueError):
        return None
    return quota / period if quota > 0 else None
