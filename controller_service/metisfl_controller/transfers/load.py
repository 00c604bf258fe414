"""Measures whether the controller could receive more than it does."""

from __future__ import annotations

import time

from metisfl_controller.cpus import available_cpus

LOOP_SHARE = 0.4
"""The event loop's thread handles every chunk. Above this share of its time, twice the bytes would saturate it."""

PROCESS_SHARE = 0.25
"""The share of all processors' time above which twice the bytes would saturate them, because gRPC decrypts there. It is
lower than LOOP_SHARE, because learners may run on them, too."""


class LoadMeter:
    """Compares CPU time with the time that has passed. Use it from the event loop."""

    def __init__(self) -> None:
        self._processors = available_cpus()
        self._started = _clocks()

    def restart(self) -> None:
        self._started = _clocks()

    def has_time_left(self) -> bool:
        """Whether the controller was mostly idle since `restart`."""
        wall_seconds, loop_seconds, process_seconds = (
            now - then for now, then in zip(_clocks(), self._started, strict=True)
        )
        return (
            loop_seconds < LOOP_SHARE * wall_seconds
            and process_seconds < PROCESS_SHARE * self._processors * wall_seconds
        )


def _clocks() -> tuple[float, float, float]:
    return time.monotonic(), time.thread_time(), time.process_time()
