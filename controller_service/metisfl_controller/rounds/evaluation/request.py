"""Asks learners for the metrics of one version in tasks of their own, and collects their reports."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.learners import Learners
from metisfl_controller.rounds.values.deadline import Deadline
from metisfl_controller.rounds.values.evaluation import Evaluation, EvaluationReport
from metisfl_controller.rounds.values.names import by_number
from metisfl_controller.rounds.values.tasks import Kind, TaskId


@dataclass
class EvaluationRequest:
    """Its owner decides whom to ask, and how long to wait for a learner that is lost."""

    learners: Learners
    evaluation: Evaluation
    deadline: Deadline
    may_be_final: bool = True
    tasks: dict[str, TaskId] = field(default_factory=dict)
    """The task of each learner that was asked, until it is released."""

    outstanding: set[str] = field(default_factory=set)
    """The learners whose reports it waits for."""

    def ask(self, task: TaskId, round: int) -> None:
        self.tasks[task.learner] = task
        if task.learner not in self.evaluation.reports:
            self.outstanding.add(task.learner)
        self.learners.emit(
            m.Dispatch(task, round, evaluate=True, deadline=self.deadline.at, may_be_final=self.may_be_final)
        )

    def ask_all(self, attempt: int) -> None:
        """Ask the ready learners, and let them discard their other tasks."""
        learners, version = self.learners, self.evaluation.version
        for learner in by_number(learners.ready):
            learners.discard_others(None, learners.take_reported(learner))
            self.ask(learners.task(Kind.EVALUATE, version, learner, attempt), version)

    def handle(self, event: m.Event) -> None:
        """Follow an event, for an owner that asks each learner once and does not wait for one that is lost."""
        match event:
            case m.Evaluated(learner, version, report):
                if self.record(learner, version, report):
                    self.release(learner)
            case m.LearnerLost(learner) | m.LearnerReady(learner):
                self.release(learner)
            case m.TaskFailed(task) if self.asks(task):
                self.release(task.learner)
            case _:
                pass

    def asks(self, task: TaskId) -> bool:
        return self.tasks.get(task.learner) == task

    def record(self, learner: str, version: int, report: EvaluationReport) -> bool:
        """Keep a report if it belongs to this evaluation, and return whether it does."""
        belongs = self.evaluation.awaits(version)
        if belongs:
            self.evaluation.reports[learner] = report
            self.outstanding.discard(learner)
        return belongs

    def release(self, learner: str) -> bool:
        """Do not wait for a learner any longer. Returns whether it had a task."""
        self.outstanding.discard(learner)
        return self.tasks.pop(learner, None) is not None

    def waits(self, now: float) -> bool:
        """Return whether reports are outstanding, and there is time left for them."""
        return bool(self.outstanding) and not self.is_overdue(now, self.outstanding)

    def is_overdue(self, now: float, awaited: Iterable[str]) -> bool:
        """Return whether the time is over. A default deadline waits while one of the `awaited` learners works."""
        return self.deadline.has_passed(now, lambda: self.learners.progress.any_working(awaited, now))

    def cancel(self, reason: str) -> None:
        """Let the learners discard the tasks that have not been released, and wait for nobody."""
        for task in self.tasks.values():
            self.learners.discard(task, reason)
        self.outstanding.clear()
