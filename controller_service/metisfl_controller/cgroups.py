"""The CPUs and the memory that this process may use. A pod's limits are those of its cgroups, which os.cpu_count() and
the machine's totals do not show."""

import math
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

from metisfl.host.platforms import physical_memory, usable_processors

ROOT = Path("/sys/fs/cgroup")
PROC = Path("/proc")
_MEMORY_FILES = {1: "memory.limit_in_bytes", 2: "memory.max"}


def available_cpus(root: Path = ROOT, proc: Path = PROC) -> int:
    """Return the number of CPUs that this process may use, which is at least 1.

    It is the smallest of its CPU affinity and its cgroup quotas (version 1 or 2), rounded up.
    """
    limits = [float(usable_processors())]
    for version, folder in _folders("cpu", root, proc):
        quota = _quota_v2(folder) if version == 2 else _quota_v1(folder)
        if quota is not None:
            limits.append(quota)
    return max(1, math.ceil(min(limits)))


def available_memory(root: Path = ROOT, proc: Path = PROC) -> int:
    """The machine's memory, or the smallest cgroup limit (version 1 or 2) of this process, in bytes."""
    limits = [physical_memory()]
    for version, folder in _folders("memory", root, proc):
        if (limit := _read_limit_bytes(folder / _MEMORY_FILES[version])) is not None:
            limits.append(limit)
    return min(limits)


def _folders(controller: str, root: Path, proc: Path) -> Iterator[tuple[int, Path]]:
    """Yield the cgroup version (1 or 2) and folder of each cgroup that may limit this process's "cpu" or "memory".

    Limits are nested, so those of parents count as well. In a container, parents are not visible, and the container's
    own cgroup is at the root.
    """
    try:
        lines = (proc / "self/cgroup").read_text().splitlines()
    except OSError:
        return
    for line in lines:
        # A line is "0::/path" in version 2, and like "4:cpu,cpuacct:/path" in version 1.
        hierarchy_id, controllers, path = line.split(":", 2)
        if hierarchy_id == "0" and not controllers:
            version = 2
            hierarchy = root
        elif controller in controllers.split(","):
            version = 1
            hierarchy = root / controller
        else:
            continue

        folder = PurePosixPath(path.lstrip("/"))
        for ancestor in (folder, *folder.parents):
            yield version, hierarchy / ancestor


def _quota_v2(folder: Path) -> float | None:
    """Return the number of CPUs that a cgroup of version 2 allows, or None if it has no readable limit."""
    try:
        quota, period = (folder / "cpu.max").read_text().split()
        return None if quota == "max" else int(quota) / int(period)
    except OSError, ValueError:
        return None


def _quota_v1(folder: Path) -> float | None:
    """Return the number of CPUs that a cgroup of version 1 allows, or None if it has no readable limit."""
    try:
        quota = int((folder / "cpu.cfs_quota_us").read_text())
        period = int((folder / "cpu.cfs_period_us").read_text())
    except OSError, ValueError:
        return None
    return quota / period if quota > 0 else None


def _read_limit_bytes(file: Path) -> int | None:
    try:
        text = file.read_text().strip()
    except OSError:
        return None
    # Version 1 represents "no limit" by a very large number, which has no effect on the minimum.
    return int(text) if text.isdigit() else None
