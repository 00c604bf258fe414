"""Gets the initial model, version 0, from the first learner by name, or from the next one if that fails."""

from dataclasses import dataclass, field

from metisfl_controller.rounds.bookkeeping.learners import Learners, by_number
from metisfl_controller.rounds.messages import Dispatch
from metisfl_controller.rounds.values.deadline import Deadline
from metisfl_controller.rounds.values.tasks import Kind, TaskId


@dataclass
class InitialModelRequest:
    """Asks one ready learner at a time for its initial weights."""

    learners: Learners
    _deadline: Deadline = field(init=False)
    _asked: Dispatch | None = None
    _tried: set[str] = field(default_factory=set)
    """Learners that failed or took too long. Learners that were lost can be asked again."""

    def ask(self, deadline: Deadline) -> bool:
        """Ask the first learner that has not been tried. Returns False if there is none."""
        candidates = by_number(set(self.learners.ready) - self._tried)
        if not candidates:
            return False
        task = self.learners.task(Kind.INITIALISE, version=0, learner=candidates[0], attempt=len(self._tried) + 1)
        self._asked = Dispatch(task, round=0, deadline=deadline.at)
        self._deadline = deadline
        self.learners.emit(self._asked)
        return True

    def returned(self, learner: str) -> bool:
        """Ask a learner that has reconnected again, if it is the one that was asked. Returns whether it is."""
        if self._asked is None or self._asked.task.learner != learner:
            return False
        self.learners.emit(self._asked)
        return True

    def expects(self, task: TaskId) -> bool:
        return self._asked is not None and self._asked.task == task

    def arrived(self) -> None:
        self._asked = None

    def failed(self, task: TaskId) -> None:
        if self.expects(task):
            self._tried.add(task.learner)
            self._asked = None

    def under_way(self, now: float) -> bool:
        """Return whether the learner that was asked may still deliver. If it is lost or late, its task is given up."""
        if self._asked is None or self._asked.task.learner not in self.learners.ready:
            self._asked = None
            return False
        task = self._asked.task
        if self._deadline.has_passed(now, lambda: self.learners.progress.may_finish(task.learner, now)):
            self.learners.discard(task, "the initial weights did not arrive in time (roundDeadlineSeconds)")
            self.failed(task)
        return self._asked is not None
