"""Results of training without rounds: which of them count, in which version, and with which weight; see
`training`."""

from collections import deque
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.policies.parameters import Buffering
from metisfl_controller.rounds.training.asynchronous.counted import CountedUpdates
from metisfl_controller.rounds.values.tasks import TaskId

_SPARE_UPDATES = 20
"""How many more of each learner's updates are remembered than fit into two versions."""


class Arrival(NamedTuple):
    """A result that counts."""

    task: TaskId
    weight: float
    """The result's weight by `spec.aggregation.weighting`."""

    batches: int
    step: float
    """The result's step size, if the steps are balanced."""


class Arrivals:
    """The buffer of the next version, and a queue of results that have to wait for the version after it."""

    def __init__(self, buffering: Buffering, newest: int, counted: Iterable[TaskId]) -> None:
        """Start with an empty buffer after version `newest`. `counted` are the tasks that are already in a version."""
        self.buffering = buffering
        self.newest = newest
        self.buffer: list[TaskId] = []
        """The results in the next version."""
        self._waiting: deque[Arrival] = deque()
        """Results for a later version, because the next one is full or being written."""
        self._counted = CountedUpdates(2 * buffering.size + _SPARE_UPDATES)
        """Updates that are, or will be, in a version. None counts twice."""
        for task in counted:
            self._counted.add(task)
        self._oldest = 0
        """Updates from versions before this one stay too old if the limit is raised, because a restarted controller
        does not know whether they count already."""
        self._oldest = self.oldest_base

    @property
    def full(self) -> bool:
        return len(self.buffer) >= self.buffering.size

    def counted(self, task: TaskId) -> bool:
        """Whether the result of this task, or of another task for the same update, already counts."""
        return task in self._counted

    @property
    def oldest_base(self) -> int:
        """The oldest version whose updates still count."""
        if self.buffering.max_staleness is None:
            return self._oldest
        return max(self._oldest, self.newest - self.buffering.max_staleness)

    def too_old(self, task: TaskId) -> bool:
        return task.base_version < self.oldest_base

    def why_too_old(self, task: TaskId) -> str:
        return (
            f"it was trained from version {task.base_version} and the newest is {self.newest}: the difference "
            f"exceeds maxStaleness {self.buffering.max_staleness}"
        )

    def add(self, arrival: Arrival) -> None:
        """Queue a result that has arrived. `fill` moves it to the buffer."""
        self._counted.add(arrival.task)
        self._waiting.append(arrival)

    def drop_old(self) -> list[TaskId]:
        """Remove and return results that have become too old while they were waiting."""
        if self.buffering.max_staleness is None:
            return []
        dropped = [arrival.task for arrival in self._waiting if self.too_old(arrival.task)]
        self._waiting = deque(arrival for arrival in self._waiting if not self.too_old(arrival.task))
        self._oldest = self.oldest_base
        return dropped

    def fill(self) -> Iterator[m.Fold]:
        """Move waiting results to the buffer, as far as there is space, and yield the commands that add them."""
        while self._waiting and not self.full:
            arrival = self._waiting.popleft()
            self.buffer.append(arrival.task)
            yield self._fold(arrival)

    def _fold(self, arrival: Arrival) -> m.Fold:
        """Return the command that adds a result to the next version, scaled by its step size or its staleness."""
        buffering = self.buffering
        if buffering.balanced:
            # A step size includes the weight. The rule divides by the number of updates, and the scale undoes that.
            return m.Fold(arrival.task, weight=1.0, steps=arrival.batches, scale=buffering.size * arrival.step)
        staleness = self.newest - arrival.task.base_version
        scale = buffering.mixing * buffering.weight(staleness)
        return m.Fold(arrival.task, weight=arrival.weight, steps=arrival.batches, scale=scale)

    def committed(self, version: int) -> None:
        """Empty the buffer, which has been committed as this version."""
        self.newest = version
        self.buffer.clear()

    def abandon(self) -> None:
        """Drop all results, because there will be no further version."""
        self.buffer.clear()
        self._waiting.clear()
