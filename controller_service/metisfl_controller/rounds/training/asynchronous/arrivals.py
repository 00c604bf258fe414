"""Results of training without rounds: which of them count, in which version, and with which weight; see
`training`."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from metisfl_controller.rounds.policies.parameters import Buffering
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.rounds.values.training_report import TrainingReport


class UpdateKey(NamedTuple):
    """Tasks with the same key have the same seed. So their results are the same update, whichever controller requested
    them."""

    learner: str
    base_version: int
    attempt: int


def update_key(task: TaskId) -> UpdateKey:
    return UpdateKey(task.learner, task.base_version, task.attempt)


class Arrivals:
    """The buffer of the next version, and a queue of results that have to wait for the version after it."""

    def __init__(self, buffering: Buffering, newest: int, counted: Iterable[TaskId]) -> None:
        """`newest`: the newest version. `counted`: tasks whose results are already in a version."""
        self.buffering = buffering
        self.newest = newest
        self.buffer: list[TaskId] = []
        """The results in the next version."""
        self._waiting: deque[tuple[TaskId, TrainingReport]] = deque()
        """Results for a later version, because the next one is full or being written."""
        self._counted = set(map(update_key, counted))
        """Updates that are, or will be, in a version. None counts twice."""
        self._oldest = max(0, newest - buffering.max_staleness)
        """Updates from versions before this one are too old, so they need not be remembered in `_counted`."""

    @property
    def full(self) -> bool:
        return len(self.buffer) >= self.buffering.size

    def counted(self, task: TaskId) -> bool:
        """Whether the result of this task, or of another task for the same update, already counts."""
        return update_key(task) in self._counted

    @property
    def oldest_base(self) -> int:
        """The oldest version whose updates still count."""
        return max(self._oldest, self.newest - self.buffering.max_staleness)

    def too_old(self, task: TaskId) -> bool:
        return task.base_version < self.oldest_base

    def why_too_old(self, task: TaskId) -> str:
        return (
            f"it was trained from version {task.base_version} and the newest is {self.newest}: the difference "
            f"exceeds maxStaleness {self.buffering.max_staleness}"
        )

    def add(self, task: TaskId, report: TrainingReport) -> None:
        """A result has arrived. `fill` moves it to the buffer."""
        self._counted.add(update_key(task))
        self._waiting.append((task, report))

    def drop_old(self) -> list[TaskId]:
        """Remove and return results that have become too old while they were waiting."""
        dropped = [task for task, _ in self._waiting if self.too_old(task)]
        self._waiting = deque((task, report) for task, report in self._waiting if not self.too_old(task))
        self._oldest = self.oldest_base
        self._counted = {key for key in self._counted if key.base_version >= self._oldest}
        return dropped

    def fill(self) -> Iterator[tuple[TaskId, TrainingReport, float]]:
        """Move waiting results to the buffer, as far as there is space, and yield them with their scale."""
        while self._waiting and not self.full:
            task, report = self._waiting.popleft()
            self.buffer.append(task)
            yield task, report, self.buffering.mixing * self.buffering.weight(self.newest - task.base_version)

    def committed(self, version: int) -> None:
        """The buffer has been committed as this version."""
        self.newest = version
        self.buffer.clear()

    def abandon(self) -> None:
        """There will be no further version."""
        self.buffer.clear()
        self._waiting.clear()
