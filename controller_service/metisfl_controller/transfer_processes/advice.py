"""Measures the load of the event loop, and recommends transfer processes if they would shorten the rounds."""

import asyncio
import sys
import time
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from metisfl_controller.cgroups import available_cpus
from metisfl_controller.conductor.conductor import Conductor

SAMPLE_SECONDS = 1.0

BUSY_SHARE = 0.7
"""A loop that uses this share of a core is at its limit, because it also waits for the interpreter's lock."""

IDLE_CORES = 2
"""With fewer idle cores, further processes would gain little."""

TRANSFER_BYTES_PER_SECOND = 20e6
"""A busy loop that moves less than this is busy with other work, such as learners that join."""

ROUNDS = 3
LIMITED_SECONDS = 10.0
LIMITED_SHARE = 0.2
"""The advice needs ROUNDS rounds, of which the loop has limited LIMITED_SECONDS, and this share of their time."""


class Sample(NamedTuple):
    """What happened during `seconds` of a run."""

    seconds: float
    loop_seconds: float
    idle_cores: float
    """The mean number of cores that the controller was allowed to use, and that nothing used."""
    transferred_bytes: int
    has_committed: bool


@dataclass
class LoopLimit:
    """Finds out from samples whether the event loop limits the rounds."""

    _seconds: float = 0.0
    _limited_seconds: float = 0.0
    _rounds: int = 0

    def add(self, sample: Sample) -> float | None:
        """Add the next sample. Returns the share of the time that the loop has limited, if that calls for advice."""
        is_busy = sample.loop_seconds >= BUSY_SHARE * sample.seconds
        is_transferring = sample.transferred_bytes >= TRANSFER_BYTES_PER_SECOND * sample.seconds
        self._seconds += sample.seconds
        if is_busy and is_transferring and sample.idle_cores >= IDLE_CORES:
            self._limited_seconds += sample.seconds
        self._rounds += sample.has_committed
        if not sample.has_committed or self._rounds < ROUNDS:
            return None

        share = self._limited_seconds / self._seconds
        if share < LIMITED_SHARE:
            # Start again, so that a long wait for learners does not hide the rounds that follow it.
            self._seconds = self._limited_seconds = self._rounds = 0
            return None
        return share if self._limited_seconds >= LIMITED_SECONDS else None


async def watch_loop(conductor: Conductor, *, has_processes: bool) -> None:
    """Export the CPU time of this event loop until cancelled, and log once if it limits the rounds."""
    metrics = conductor.runtime.metrics
    # The parent of a group cannot set the field for an external site.
    may_advise = sys.platform == "linux" and not has_processes and conductor.federation.spec.parent is None
    cpus = available_cpus()
    limit = LoopLimit()

    def counters() -> tuple[float, ...]:
        machine_idle = _idle_seconds() if may_advise else 0.0
        transferred = metrics.bytes_sent + metrics.bytes_received
        version = conductor.machine.version or 0
        return time.monotonic(), time.thread_time(), time.process_time(), machine_idle, transferred, version

    before = counters()
    metrics.loop_cpu("main", 0.0)
    while True:
        await asyncio.sleep(SAMPLE_SECONDS)
        now = counters()
        seconds, loop, process, machine_idle, transferred, versions = (a - b for a, b in zip(now, before, strict=True))
        before = now
        metrics.loop_cpu("main", loop)

        # Learners and other pods may use the cores that this process does not.
        idle_cores = min(cpus - process / seconds, machine_idle / seconds)
        if may_advise and (share := limit.add(Sample(seconds, loop, idle_cores, int(transferred), versions > 0))):
            may_advise = False
            conductor.runtime.log.info(
                f"for {share:.0%} of the time, transfers waited for the controller's event loop while cores were idle; "
                f"set spec.controller.transferProcesses to {min(16, max(2, cpus // 2))} for shorter rounds"
            )


def _idle_seconds() -> float:
    """Return the idle time of the machine's cores together, or 0 if the system does not tell it."""
    try:
        return float(Path("/proc/uptime").read_text().split()[1])
    except OSError:
        return 0.0
