"""Records when learners started which activity, for display."""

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
        self._current: dict[str, Activity] = {}
        self.newest = 0
        """Number of the last change."""

    def note(self, learner: str, activity: str, at: float) -> None:
        """Record the learner's activity at time `at`, if it has changed. It never starts before the previous one."""
        previous = self._current.get(learner)
        if previous is None or previous.activity != activity:
            self.newest += 1
            started_at = at if previous is None else max(at, previous.started_at)
            change = Activity(self.newest, learner, activity, started_at)
            self._current[learner] = change
            self._changes.append(change)

    def after(self, number: int, limit: int | None = None) -> Iterator[Activity]:
        """Return up to `limit` changes with numbers above `number`, in the order in which they were reported."""
        # Changes are numbered from 1, and the oldest ones may have been dropped from the queue.
        dropped_count = self.newest - len(self._changes)
        start = max(0, number - dropped_count)
        stop = None if limit is None else start + limit
        return islice(self._changes, start, stop)
