"""Finds out how many uploads are worth receiving at once. Pure: the time is an argument.

If each site has its own slow link, twice as many uploads bring twice as many bytes. If they share a bottleneck, such as
the controller's own link, more uploads only occupy more memory. The controller cannot tell these cases apart without
trying. So it measures the throughput, doubles the number of uploads, and keeps that number only if the throughput has
risen. It tries again from time to time, because other sites have other links.
"""

import math

from metisfl.wire.limits import CHUNK_BYTES

GAIN = 1.5
"""The factor by which twice as many uploads must raise the throughput."""

SHORTEST_SECONDS = 0.5
"""The least duration of a measurement. A measurement also lasts until each upload could have delivered a chunk."""

LONGEST_SECONDS = 2.0
"""A measurement ends after this time, however little has arrived."""

TRIAL_SECONDS = 1.0
"""The least time that additional uploads get to raise the throughput. They start only after a round trip."""

REST_SECONDS = 3.0
"""The pause after additional uploads have brought no gain."""


class ConcurrencyLimit:
    """Adjusts `uploads`, the number of uploads that may be received at once. It never falls below its first value."""

    def __init__(self, uploads: int) -> None:
        self.uploads = uploads
        self._started_at = 0.0
        self._received_at_start = 0
        self._observed_at = -math.inf
        self._rests_until = -math.inf
        self._throughput_before: float | None = None
        """During a trial, the bytes per second with half as many uploads."""

    def observe(self, now: float, received: int) -> None:
        """Measure the throughput, and double `uploads` for a trial, or undo a trial that has brought no gain.

        `received` is the number of bytes of all uploads so far. Call this several times per second while all permitted
        uploads are arriving and others wait.
        """
        was_interrupted = now - self._observed_at > LONGEST_SECONDS
        self._observed_at = now
        if was_interrupted or now < self._rests_until:
            self._start_measuring(now, received)
            return

        seconds = now - self._started_at
        arrived_bytes = received - self._received_at_start
        if not self._is_enough(seconds, arrived_bytes, SHORTEST_SECONDS, chunks=1):
            return

        throughput = arrived_bytes / seconds
        if self._throughput_before is None:
            # Begin a trial with twice as many uploads.
            self._throughput_before = throughput
            self.uploads *= 2
        elif throughput >= GAIN * self._throughput_before:
            # The trial has brought a gain, so the higher number stays.
            self._throughput_before = None
        elif self._is_enough(seconds, arrived_bytes, TRIAL_SECONDS, chunks=4):
            # The trial has run long enough without a gain: undo it, and rest before the next one.
            self._throughput_before = None
            self.uploads //= 2
            self._rests_until = now + REST_SECONDS
        else:
            return  # The trial goes on.
        self._start_measuring(now, received)

    def _is_enough(self, seconds: float, arrived: int, least_seconds: float, chunks: int) -> bool:
        """Whether a measurement has lasted `least_seconds`, and covers this number of chunks of each upload."""
        if seconds >= LONGEST_SECONDS:
            return True
        return seconds >= least_seconds and arrived >= chunks * self.uploads * CHUNK_BYTES

    def _start_measuring(self, now: float, received: int) -> None:
        self._started_at = now
        self._received_at_start = received
