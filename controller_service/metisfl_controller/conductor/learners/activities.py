"""Records when learners started which activity, for display."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

from metisfl.api.documents import MAX_ACTIVITIES


class Activity(NamedTuple):
    number: int
    learner: str
    activity: str
    started_at: float


class Activities:
    """The last MAX_ACTIVITIES changes, of all learners together."""

    def __init__(self) -> None:
        self._changes: deque[Activity] = deque(maxlen=MAX_ACTIVITIES)
        self._present: dict[str, Activity] = {}
        self.newest = 0
        """Number of the last change."""

    def note(self, learner: str, activity: str, at: float) -> None:
        """Record the learner's activity at time `at`, if it has changed. It never starts before the previous one."""
        before = self._present.get(learner)
        if before is None or before.activity != activity:
            self.newest += 1
            started_at = at if before is None else max(at, before.started_at)
            change = Activity(self.newest, learner, activity, started_at)
            self._present[learner] = change
            self._changes.append(change)

    def after(self, number: int, limit: int | None = None) -> Iterator[Activity]:
        """Recorded changes with numbers above `number`, in the order in which they were reported."""
        forgotten = self.newest - len(self._changes)
        first = max(0, number - forgotten)
        return islice(self._changes, first, None if limit is None else first + limit)
