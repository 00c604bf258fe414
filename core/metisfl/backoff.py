"""Delays between attempts, for everything that retries.

Pure: nothing here sleeps or decides when to give up, so threads, event loops and state machines can all use it.
"""

import random
from collections.abc import Callable
from dataclasses import dataclass


@dataclass(frozen=True)
class Backoff:
    """Delays in seconds that start at `first` and grow by `factor` with each retry, up to `longest`."""

    first: float
    longest: float
    factor: float = 2.0

    def delay(self, retries: int) -> float:
        """Return the seconds to wait before the next attempt.

        `retries` counts the retries so far, and is 0 after the first failure.
        """
        try:
            return min(self.first * self.factor**retries, self.longest)
        except OverflowError:
            return self.longest

    def jittered(self, retries: int, uniform: Callable[[float, float], float] = random.uniform) -> float:
        """Return a random time between half of `delay` and all of it.

        This keeps clients that fail together from retrying together.
        """
        delay = self.delay(retries)
        return uniform(delay / 2, delay)
