"""Lets processes that share the cores of one machine interrupt each other less often."""

from __future__ import annotations

import os
import sys
from contextlib import suppress


def schedule_as_batch(pid: int = 0) -> None:
    """Keep a process that wakes up from taking a busy core at once. It gets the same share of the cores as before.

    This applies to the process's main thread, and to the threads and processes that it starts afterwards. `pid` 0 is
    the caller. It has no effect outside of Linux, or if the user has chosen another scheduling policy.
    """
    with suppress(OSError):
        if sys.platform == "linux" and os.sched_getscheduler(pid) == os.SCHED_OTHER:
            os.sched_setscheduler(pid, os.SCHED_BATCH, os.sched_param(0))
