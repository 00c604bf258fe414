"""Finds the cgroups of this process, which contain the limits of a pod. The machine's totals do not show them."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path, PurePosixPath

ROOT = Path("/sys/fs/cgroup")
PROC = Path("/proc")


def folders(controller: str, root: Path = ROOT, proc: Path = PROC) -> Iterator[tuple[int, Path]]:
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
