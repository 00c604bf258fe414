"""Evaluation for training without rounds: one version at a time, by all learners, each after its current task.

Learners are not interrupted while they train. A learner that has delivered first evaluates the version that is
currently evaluated, even if there are newer ones, and then continues training. So the metrics of a version come from
all learners. Versions created in the meantime are skipped. The next evaluation starts with the first one that is due
after this one has ended.
"""

from collections.abc import Callable, Set

from metisfl_controller.rounds.bookkeeping.learners import Learners
from metisfl_controller.rounds.evaluation.request import EvaluationRequest
from metisfl_controller.rounds.values.deadline import Deadline
from metisfl_controller.rounds.values.evaluation import Evaluation, EvaluationReport
from metisfl_controller.rounds.values.tasks import Kind, TaskId


class RollingEvaluation:
    """Runs one evaluation at a time, beside the training."""

    def __init__(self, learners: Learners, on_idle: Callable[[str], None]) -> None:
        """Start without an open evaluation. `on_idle` is called for each learner whose evaluation task ends."""
        self._on_idle = on_idle
        self._learners = learners
        self._request: EvaluationRequest | None = None
        """It waits for the learners that were connected when it was opened."""
        self._absent: set[str] = set()
        """The outstanding learners that are not connected now."""

    def open(self, evaluation: Evaluation, deadline: Deadline) -> None:
        """Open an evaluation, unless another one is still open."""
        if self._request is None:
            self._request = EvaluationRequest(self._learners, evaluation, deadline, may_be_final=False)
            self._request.outstanding = set(self._learners.ready) - evaluation.reports.keys()

    @property
    def version(self) -> int | None:
        return self._request.evaluation.version if self._request else None

    @property
    def busy(self) -> Set[str]:
        """The learners that are evaluating now. They have no other task."""
        return self._request.tasks.keys() if self._request else frozenset()

    def lacks(self, learner: str) -> bool:
        """Whether this learner's report is still needed."""
        return self._request is not None and learner in self._request.outstanding

    def ask(self, learner: str, round: int) -> None:
        """Ask a learner that has no other task to evaluate the open version."""
        assert self._request is not None
        self._request.ask(self._learners.task(Kind.EVALUATE, self._request.evaluation.version, learner, 1), round)

    def asks(self, task: TaskId) -> bool:
        return self._request is not None and self._request.asks(task)

    def lost(self, learner: str) -> None:
        if self.lacks(learner):
            self._absent.add(learner)

    def returned(self, learner: str, running: str) -> None:
        """Note that a learner has reconnected. It may still be evaluating."""
        self._absent.discard(learner)
        if self._request and learner in self.busy and str(self._request.tasks[learner]) != running:
            del self._request.tasks[learner]

    def reported(self, learner: str, version: int, report: EvaluationReport) -> None:
        if self._request and self._request.record(learner, version, report):
            self.stop_waiting_for(learner)

    def stop_waiting_for(self, learner: str) -> None:
        """Do not wait for this learner's report."""
        self._absent.discard(learner)
        if self._request and self._request.release(learner):
            self._on_idle(learner)

    def close(self, now: float) -> Evaluation | None:
        """End and return the evaluation if all connected learners have reported or the time is over, and None
        otherwise."""
        request = self._request
        if request is None:
            return None
        connected = (learner for learner in request.outstanding if learner not in self._absent)
        if len(request.outstanding) > len(self._absent) and not request.is_overdue(now, connected):
            return None
        self._end()
        return request.evaluation

    def abandon(self, reason: str) -> None:
        if self._request:
            self._request.cancel(reason)
        self._end()

    def _end(self) -> None:
        for learner in self.busy:
            self._on_idle(learner)
        self._request = None
        self._absent.clear()
