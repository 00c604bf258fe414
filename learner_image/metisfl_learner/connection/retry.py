"""Determines when to try again.

Pure: the clock and the random numbers are arguments, and nothing sleeps. Libraries for retries repeat a single call.
Here, an attempt is a stream that may last for hours, and when to give up depends on how long the controller has been
silent.
"""

import math
import random
import time
from collections.abc import Callable

import grpc

from metisfl.backoff import Backoff

BACKOFF = Backoff(first=0.5, longest=8.0)

LIMIT_ADVICE = "outside a cluster, --patience of `metisfl join` or METISFL_CONNECT_DEADLINE_SECONDS sets this limit"

# The controller has refused the call, and will do so again.
REFUSALS = frozenset(
    {
        grpc.StatusCode.FAILED_PRECONDITION,
        grpc.StatusCode.INVALID_ARGUMENT,
        grpc.StatusCode.PERMISSION_DENIED,
        grpc.StatusCode.UNIMPLEMENTED,
    }
)


class Retries:
    """The attempts to reach the controller, until there has been no response for `give_up_after` seconds.

    Delays follow BACKOFF, with jitter. They start again with the shortest one if there was no error for longer than the
    last delay.
    """

    def __init__(
        self,
        give_up_after: float,
        clock: Callable[[], float] = time.monotonic,
        uniform: Callable[[float, float], float] = random.uniform,
    ) -> None:
        self.give_up_after = give_up_after
        self._clock = clock
        self._uniform = uniform
        self._last_contact = clock()
        self.unanswered = 0
        """Number of failures since the last response."""
        self._failures = 0
        self._delay = 0.0
        self._retried_at = -math.inf

    @property
    def silent_seconds(self) -> float:
        """Seconds since the last response."""
        return self._clock() - self._last_contact

    def contact(self) -> None:
        """Record that the controller has responded."""
        self._last_contact = self._clock()
        self.unanswered = 0

    def start_over(self) -> None:
        """Forget earlier failures, so that the next retry has the shortest delay."""
        self._failures = 0

    def delay(self) -> float | None:
        """Record a failure, and return the seconds to wait; None if it is time to give up."""
        now = self._clock()
        self.unanswered += 1
        if now - self._last_contact >= self.give_up_after:
            return None
        if now - self._retried_at > self._delay:
            self._failures = 0
        self._delay = BACKOFF.jittered(self._failures, self._uniform)
        self._failures += 1
        self._retried_at = now + self._delay
        return self._delay
