"""Emulates a machine with many slow cores by CPU quotas. It needs root and cgroup version 1."""

import os
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path

from metisfl_bench.processes import BenchError

_ROOT = Path("/sys/fs/cgroup/cpu")
_QUOTA_MICROSECONDS = 2000
"""The CPU time of one slow core in each period."""


class SlowCores:
    """Limits processes to cores that have the share `speed` of a real one."""

    def __init__(self, group: Path, speed: float) -> None:
        self._group = group
        self._period = round(_QUOTA_MICROSECONDS / speed)

    def limit(self, processes: Sequence[int], cores: int) -> None:
        """Give each main thread at most one core, and all threads together `cores`. Call it again for new threads,
        which begin in the cgroup of the thread that has started them."""
        self._set_quota(self._group, cores)
        # A cgroup competes with other programs like one thread, unless it gets the weight of several.
        (self._group / "cpu.shares").write_text(str(1024 * min(cores, 8)))
        others = self._group / "others"
        others.mkdir(exist_ok=True)
        placed = set((others / "tasks").read_text().split())
        for process in processes:
            loop = self._group / f"loop-{process}"
            if not loop.exists():
                loop.mkdir()
                self._set_quota(loop, 1)
                (loop / "tasks").write_text(str(process))
            threads = {thread.name for thread in Path(f"/proc/{process}/task").iterdir()}
            for thread in threads - placed - {str(process)}:
                with suppress(ProcessLookupError):
                    (others / "tasks").write_text(thread)

    def lift(self) -> None:
        """Remove the limits."""
        for group in (self._group, *self._group.glob("loop-*")):
            (group / "cpu.cfs_quota_us").write_text("-1")

    def _set_quota(self, group: Path, cores: int) -> None:
        (group / "cpu.cfs_period_us").write_text(str(self._period))
        (group / "cpu.cfs_quota_us").write_text(str(cores * _QUOTA_MICROSECONDS))


def is_available() -> bool:
    return os.access(_ROOT / "cpu.cfs_quota_us", os.W_OK)


@contextmanager
def slow_cores(speed: float) -> Iterator[SlowCores]:
    """Create the cgroups for a block, within which the limited processes must end. Raises BenchError."""
    if not is_available():
        raise BenchError(f"slow cores need root and cgroup version 1 at {_ROOT}")
    group = Path(tempfile.mkdtemp(prefix="metisfl-bench-", dir=_ROOT))
    try:
        yield SlowCores(group, speed)
    finally:
        for child in group.iterdir():
            if child.is_dir():
                child.rmdir()
        group.rmdir()
