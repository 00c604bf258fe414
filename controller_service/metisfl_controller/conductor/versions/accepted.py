"""The results that have been accepted, and are not in a committed version yet."""

from collections.abc import Iterator, MutableMapping

from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.rounds.values.training_report import TrainingReport


class AcceptedResults(MutableMapping[TaskId, TrainingReport]):
    """The reports of accepted results, by task. They are also indexed by learner, because each of thousands of tasks
    lists those of its own learner."""

    def __init__(self) -> None:
        self._reports: dict[TaskId, TrainingReport] = {}
        self._by_learner: dict[str, list[TaskId]] = {}

    def tasks_of(self, learner: str) -> tuple[TaskId, ...]:
        """Return a learner's tasks, in the order of their acceptance."""
        return tuple(self._by_learner.get(learner, ()))

    def __getitem__(self, task: TaskId) -> TrainingReport:
        return self._reports[task]

    def __setitem__(self, task: TaskId, report: TrainingReport) -> None:
        if task not in self._reports:
            self._by_learner.setdefault(task.learner, []).append(task)
        self._reports[task] = report

    def __delitem__(self, task: TaskId) -> None:
        del self._reports[task]
        self._by_learner[task.learner].remove(task)
        if not self._by_learner[task.learner]:
            del self._by_learner[task.learner]

    def __iter__(self) -> Iterator[TaskId]:
        return iter(self._reports)

    def __len__(self) -> int:
        return len(self._reports)

    def clear(self) -> None:
        self._reports.clear()
        self._by_learner.clear()
