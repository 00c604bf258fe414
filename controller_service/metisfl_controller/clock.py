"""A clock that never goes back."""

import time
from collections.abc import Callable

Clock = Callable[[], float]


def steady_clock() -> Clock:
    """Return a clock that starts at the wall-clock time, and advances with the monotonic clock.

    Corrections of the system clock then do not affect leases and deadlines, and times can still be shown to users.
    """
    offset = time.time() - time.monotonic()
    return lambda: time.monotonic() + offset
