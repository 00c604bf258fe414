"""A deadline that can wait for learners that are working."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from metisfl.time_limits import DEADLINE_SECONDS


@dataclass
class Deadline:
    """A time on the clock of the machine's `now`. `waits_for_work` is False for a limit that the user has set."""

    at: float
    waits_for_work: bool = False

    def has_passed(self, now: float, is_working: Callable[[], bool]) -> bool:
        """Return whether the time is over. If it is due while `is_working`, a default deadline is extended instead."""
        if now >= self.at and self.waits_for_work and is_working():
            self.at = now + DEADLINE_SECONDS
        return now >= self.at
