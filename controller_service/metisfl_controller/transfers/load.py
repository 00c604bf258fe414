"""Measures whether the controller could receive more than it does."""

import time

from metisfl_controller.cgroups import available_cpus
from metisfl_controller.transfers.shared_memory import OtherProcesses

LOOP_SHARE = 0.4
"""The event loop's thread handles every chunk. Above this share of its time, twice the bytes would saturate it."""

PROCESS_SHARE = 0.25
"""The share of all processors' time above which twice the bytes would saturate them, because gRPC decrypts there. It is
lower than LOOP_SHARE, because learners may run on them, too."""


class LoadMeter:
    """Compares CPU time with the time that has passed, including that of `others`. Use it from the event loop."""

    def __init__(self, others: OtherProcesses | None = None) -> None:
        self._processors = available_cpus()
        self._others = others
        self._started = self._clocks()

    def restart(self) -> None:
        self._started = self._clocks()

    def has_time_left(self) -> bool:
        """Whether the controller was mostly idle since `restart`."""
        wall_seconds, loop_seconds, process_seconds, other_seconds = (
            now - then for now, then in zip(self._clocks(), self._started, strict=True)
        )
        if self._others is not None and other_seconds >= LOOP_SHARE * self._others.count * wall_seconds:
            return False
        return (
            loop_seconds < LOOP_SHARE * wall_seconds
            and process_seconds + other_seconds < PROCESS_SHARE * self._processors * wall_seconds
        )

    def _clocks(self) -> tuple[float, float, float, float]:
        other_seconds = 0.0 if self._others is None else self._others.cpu_seconds()
        return time.monotonic(), time.thread_time(), time.process_time(), other_seconds
