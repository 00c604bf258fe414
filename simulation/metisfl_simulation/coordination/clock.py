"""Simulated time, and what happens next."""

import heapq
from collections.abc import Awaitable, Callable
from itertools import count

Action = Callable[[], Awaitable[None] | None]


class SimulatedClock:
    """A queue of actions in simulated time.

    `now` is the number of seconds since the simulation began, which was at `epoch` on the controller's clock.
    """

    def __init__(self, epoch: float) -> None:
        self.epoch = epoch
        self.now = 0.0
        self._events: list[tuple[float, int, Action]] = []
        self._order = count()

    def __call__(self) -> float:
        """Return the time on the controller's clock."""
        return self.epoch + self.now

    def at(self, time: float, action: Action) -> None:
        """Schedule an action. Actions with the same time keep their order."""
        heapq.heappush(self._events, (time, next(self._order), action))

    def advance(self) -> Action:
        """Go to the time of the next action, and return it."""
        time, _, action = heapq.heappop(self._events)
        self.now = max(self.now, time)
        return action
