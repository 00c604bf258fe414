"""The one rule by which a deadline waits for learners that are working."""

from collections.abc import Callable
from dataclasses import dataclass

from metisfl.time_limits import DEADLINE_SECONDS


@dataclass
class Deadline:
    """A time on the clock of the machine's `now`. `waits_for_work` is False for a limit that the user has set.

    A default deadline that is due begins again while needed learners are working. Each wait says whom it needs, with
    the function `is_working`, which is only called when that decides.
    """

    at: float
    waits_for_work: bool = False

    def extend(self, now: float, is_working: Callable[[], bool]) -> bool:
        """Apply the rule, and return whether the deadline has begun again."""
        is_extended = now >= self.at and self.waits_for_work and is_working()
        if is_extended:
            self.at = now + DEADLINE_SECONDS
        return is_extended

    def has_passed(self, now: float, is_working: Callable[[], bool]) -> bool:
        """Apply the rule, and return whether the time is over."""
        self.extend(now, is_working)
        return now >= self.at
