"""The training tasks whose results are expected, indexed so that no update has to look at all learners."""

from collections.abc import Iterable, Set

from metisfl_controller.rounds.values.names import by_number
from metisfl_controller.rounds.values.tasks import TaskId


class RunningTasks:
    """Tasks that learners are working on, or whose results they were asked to send."""

    def __init__(self) -> None:
        self._by_learner: dict[str, set[TaskId]] = {}
        self._by_version: dict[int, set[TaskId]] = {}

    @property
    def learners(self) -> Set[str]:
        return self._by_learner.keys()

    @property
    def versions(self) -> Set[int]:
        """The base versions of the tasks."""
        return self._by_version.keys()

    def of(self, learner: str) -> frozenset[TaskId]:
        return frozenset(self._by_learner.get(learner, ()))

    def based_on(self, versions: Iterable[int]) -> list[TaskId]:
        """The tasks with these base versions, ordered by learner."""
        tasks = {task for version in versions for task in self._by_version[version]}
        learners = by_number({task.learner for task in tasks})
        return [task for learner in learners for task in self.of(learner) & tasks]

    def add(self, task: TaskId) -> None:
        self._by_learner.setdefault(task.learner, set()).add(task)
        self._by_version.setdefault(task.base_version, set()).add(task)

    def discard(self, task: TaskId) -> None:
        _discard(self._by_learner, task.learner, task)
        _discard(self._by_version, task.base_version, task)


def _discard[Key](index: dict[Key, set[TaskId]], key: Key, task: TaskId) -> None:
    """Remove a task from the set under `key`, and remove the key if its set is empty then."""
    tasks = index.get(key, set())
    tasks.discard(task)
    if not tasks:
        index.pop(key, None)
