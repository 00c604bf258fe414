"""Evaluation for training without rounds: one version at a time, by all learners, each after its current task.

Learners are not interrupted while they train. A learner that has delivered first evaluates the version that is
currently evaluated, even if there are newer ones, and then continues training. So the metrics of a version come from
all learners. Versions created in the meantime are skipped. The next evaluation starts with the first one that is due
after this one has ended.
"""

from __future__ import annotations

from collections.abc import Callable, Set

from metisfl_controller.rounds.bookkeeping.learners import Learners
from metisfl_controller.rounds.messages import Dispatch
from metisfl_controller.rounds.values.deadline import Deadline
from metisfl_controller.rounds.values.evaluation import Evaluation, EvaluationReport
from metisfl_controller.rounds.values.tasks import Kind, TaskId


class RollingEvaluation:
    """Runs one evaluation at a time, beside the training."""

    def __init__(self, learners: Learners, on_idle: Callable[[str], None]) -> None:
        """Start without an open evaluation. `on_idle` is called for each learner whose evaluation task ends."""
        self._on_idle = on_idle
        self._learners = learners
        self._evaluation: Evaluation | None = None
        self._deadline = Deadline(0.0)
        self._outstanding: set[str] = set()
        """Learners that were connected when it was opened and have not reported."""
        self._absent: set[str] = set()
        """The outstanding learners that are not connected now."""
        self._asked: dict[str, TaskId] = {}
        """Learners that are evaluating now. They have no other task."""

    def open(self, evaluation: Evaluation, deadline: Deadline) -> None:
        """Open an evaluation, unless another one is still open."""
        if self._evaluation is None:
            self._evaluation = evaluation
            self._deadline = deadline
            self._outstanding = set(self._learners.ready) - evaluation.reports.keys()

    @property
    def version(self) -> int | None:
        return self._evaluation.version if self._evaluation is not None else None

    @property
    def busy(self) -> Set[str]:
        return self._asked.keys()

    def lacks(self, learner: str) -> bool:
        """Whether this learner's report is still needed."""
        return learner in self._outstanding

    def ask(self, learner: str, round: int) -> None:
        """Ask a learner that has no other task to evaluate the open version."""
        assert self._evaluation is not None
        version = self._evaluation.version
        task = self._asked[learner] = self._learners.task(Kind.EVALUATE, version, learner, 1)
        self._learners.emit(Dispatch(task, round, evaluate=True, deadline=self._deadline.at))

    def asks(self, task: TaskId) -> bool:
        return self._asked.get(task.learner) == task

    def lost(self, learner: str) -> None:
        if learner in self._outstanding:
            self._absent.add(learner)

    def returned(self, learner: str, running: str) -> None:
        """Note that a learner has reconnected. It may still be evaluating."""
        self._absent.discard(learner)
        if learner in self._asked and str(self._asked[learner]) != running:
            del self._asked[learner]

    def reported(self, learner: str, version: int, report: EvaluationReport) -> None:
        if self._evaluation is not None and self._evaluation.awaits(version):
            self._evaluation.reports[learner] = report
            self.stop_waiting_for(learner)

    def stop_waiting_for(self, learner: str) -> None:
        """Do not wait for this learner's report."""
        self._outstanding.discard(learner)
        self._absent.discard(learner)
        if self._asked.pop(learner, None):
            self._on_idle(learner)

    def close(self, now: float) -> Evaluation | None:
        """End and return the evaluation if all connected learners have reported or the time is over, and None
        otherwise."""
        evaluation = self._evaluation
        if evaluation is None:
            return None
        awaits_connected_learner = len(self._outstanding) > len(self._absent)
        if awaits_connected_learner and not self._deadline.has_passed(now, lambda: self._is_anybody_working(now)):
            return None
        self._end()
        return evaluation

    def _is_anybody_working(self, now: float) -> bool:
        return self._learners.progress.any_working(self._outstanding - self._absent, now)

    def abandon(self, reason: str) -> None:
        for task in self._asked.values():
            self._learners.discard(task, reason)
        self._end()

    def _end(self) -> None:
        self._evaluation = None
        self._outstanding.clear()
        self._absent.clear()
        for learner in self._asked:
            self._on_idle(learner)
        self._asked.clear()
