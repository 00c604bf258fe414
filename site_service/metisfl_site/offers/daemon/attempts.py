"""Decides when a service starts a failed process again, and when it gives up."""

import time
from collections import Counter

from metisfl.backoff import Backoff

_RETRIES = Backoff(first=2.0, longest=300.0)
_MAX_ATTEMPTS = 5
_STEADY_SECONDS = 600
"""After a process has run for this many seconds, the count of its failed attempts is reset."""


class Attempts:
    """Counts the failures of each piece of work, which the caller identifies by a key."""

    def __init__(self) -> None:
        self._failures: Counter[object] = Counter()
        self._not_before: dict[object, float] = {}

    def is_due(self, key: object) -> bool:
        return time.monotonic() >= self._not_before.get(key, 0)

    def is_last(self, key: object) -> bool:
        """Return whether the work is given up if the current attempt fails."""
        return self._failures[key] + 1 >= _MAX_ATTEMPTS

    def has_run(self, key: object, *, since: float) -> None:
        """Note the end of a process that was started at the monotonic time `since`."""
        if time.monotonic() - since > _STEADY_SECONDS:
            del self._failures[key]

    def postpone(self, key: object, *, counts: bool = True) -> None:
        """Delay the next attempt. Unless the failure `counts`, it leads neither to longer delays nor to giving up."""
        self._not_before[key] = time.monotonic() + _RETRIES.delay(self._failures[key])
        if counts:
            self._failures[key] += 1
