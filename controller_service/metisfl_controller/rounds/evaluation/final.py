"""The evaluation of the last version. Learners evaluate it in a separate task, because there is no further round in
which they would download it. Evaluators get some time to report it."""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field, replace
from itertools import chain

from metisfl.api.documents import LearnerActivity
from metisfl.api.reasons import RunReason
from metisfl.time_limits import DEADLINE_SECONDS
from metisfl_controller.rounds.bookkeeping.learners import Learners
from metisfl_controller.rounds.evaluation.evaluators import Evaluators
from metisfl_controller.rounds.evaluation.request import EvaluationRequest
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.termination.conclusion import Conclusion
from metisfl_controller.rounds.values.deadline import Deadline
from metisfl_controller.rounds.values.evaluation import Evaluation, EvaluationReport
from metisfl_controller.rounds.values.names import by_number
from metisfl_controller.rounds.values.tasks import Kind, TaskId

_URGENT = (RunReason.STOPPED, RunReason.MAX_DURATION_REACHED, RunReason.MAX_ACTIVE_TIME_REACHED)
"""A run that ends for these reasons does not wait until a cancelled training returns."""


@dataclass
class LearnersPart:
    """The learners' part of the final evaluation: asks them, and collects their reports.

    It waits for learners to connect until `complete_at`, and for their reports until the request's deadline.
    """

    request: EvaluationRequest
    expected: int
    complete_at: float
    waits_for_lost: bool
    """Whether it waits for a lost learner that is working: it finishes a cancelled task, or loads its data again."""
    failed: set[str] = field(default_factory=set)
    _lost: set[str] = field(default_factory=set)

    @property
    def evaluation(self) -> Evaluation:
        return self.request.evaluation

    def ask(self, learner: str) -> None:
        """Ask a learner to evaluate the version. After it has reconnected, it is asked again with the same task."""
        learners = self.request.learners
        version = self.evaluation.version
        earlier_task = self.request.tasks.get(learner) or learners.running_evaluation(learner, version)
        earlier_task_id = str(earlier_task) if earlier_task else None
        learners.discard_others(earlier_task_id, learners.take_reported(learner))

        self._lost.discard(learner)
        self.failed.discard(learner)
        self.evaluation.forget_offer(learner)
        self.request.ask(earlier_task or learners.task(Kind.EVALUATE, version, learner, 1), version)

    def lost(self, learner: str) -> None:
        if self.waits_for_lost and learner in self.request.outstanding:
            self._lost.add(learner)
        self.request.outstanding.discard(learner)

    def done(self, now: float) -> bool:
        """Whether there is nothing left to wait for, or the time is over.

        Without any report, it waits for further learners, unless all that it expects have failed.
        """
        learners, outstanding = self.request.learners, self.request.outstanding
        if self.evaluation.settled or self.request.is_overdue(now, chain(outstanding, self._lost)):
            return True
        if outstanding or learners.progress.any_working(self._lost, now):
            return False
        expects_more_learners = now < self.complete_at and len(learners.ready) < self.expected
        return (bool(self.evaluation.reports) or self.has_failed) and not expects_more_learners

    @property
    def has_failed(self) -> bool:
        return not self.evaluation.reports and len(self.failed) >= max(1, self.expected)


@dataclass
class EvaluatorsPart:
    """The evaluators' part of the final evaluation.

    It waits for absent evaluators until `complete_at`, and for connected ones until `deadline`. A pod that has lost its
    node takes longer to be replaced, so it has until `pods_until`.
    """

    evaluators: Evaluators
    version: int
    expected: Collection[str]
    complete_at: float
    deadline: Deadline
    has_sound_pod: Callable[[str], bool]
    pods_until: float

    def done(self, now: float) -> bool:
        """Whether no evaluator is left to wait for, or the time is over."""
        absent = set(self.missing).intersection(self.expected).difference(self.evaluators.connected)
        if now < self.pods_until and any(map(self.has_sound_pod, absent)):
            if self.deadline.waits_for_work:
                self.deadline.at = self.pods_until
            return False
        progress = self.evaluators.progress
        awaited = self.evaluators.still_expected(self.version)
        if self.deadline.waits_for_work:
            awaited += [name for name in self.missing if progress.is_doing(name, LearnerActivity.LOADING)]
        if self.deadline.has_passed(now, lambda: progress.any_working(awaited, now)):
            return True
        waits_for_absent = now < self.complete_at and bool(self.missing)
        return not waits_for_absent and not awaited

    @property
    def missing(self) -> list[str]:
        """Evaluators that have not reported."""
        return self.evaluators.not_reported(self.version, self.expected)


@dataclass
class FinalEvaluation:
    """The evaluation of the last version by learners and evaluators. `conclusion` says why there are no more rounds, or
    is None if a parent has requested the evaluation. `learners_part` is None if the learners' metrics are already
    known."""

    conclusion: Conclusion | None
    learners_part: LearnersPart | None
    evaluators_part: EvaluatorsPart

    @classmethod
    def begin(
        cls,
        conclusion: Conclusion | None,
        plan: Plan,
        evaluation: Evaluation | None,
        learners: Learners,
        evaluators: Evaluators,
        version: int,
        now: float,
        returning: bool,
    ) -> FinalEvaluation:
        """Begin the final evaluation of `version`, and ask the ready learners for their reports.

        `evaluation` collects those reports, and is None if they are already known. `returning` says that the controller
        was restarted, so that learners get some time to reconnect.
        """
        grace_ends_at = now + plan.gather_grace
        is_urgent = conclusion is not None and conclusion.reason in _URGENT
        pod_seconds = DEADLINE_SECONDS if plan.evaluator_wait is None else plan.evaluator_wait
        evaluators_part = EvaluatorsPart(
            evaluators,
            version,
            expected=plan.evaluators,
            complete_at=grace_ends_at,
            deadline=plan.evaluators_deadline(now),
            has_sound_pod=learners.sites.has_sound_pod,
            pods_until=now if is_urgent else now + pod_seconds,
        )
        if evaluation is None:
            return cls(conclusion, None, evaluators_part)

        learners_part = LearnersPart(
            EvaluationRequest(learners, evaluation, plan.deadline(now)),
            expected=plan.expected_learners,
            complete_at=grace_ends_at if returning else now,
            waits_for_lost=plan.waits_for_work and not is_urgent,
        )
        for learner in by_number(learners.ready):
            learners_part.ask(learner)
        return cls(conclusion, learners_part, evaluators_part)

    def appeared(self, learner: str, now: float) -> bool:
        """Ask a learner that has become ready, unless only evaluators have time left. Returns whether it got a task."""
        if self.learners_part is None or now >= self.learners_part.request.deadline.at:
            return False
        self.learners_part.ask(learner)
        return True

    def reported(self, learner: str, version: int, report: EvaluationReport) -> None:
        if self.learners_part is not None:
            self.learners_part.request.record(learner, version, report)

    def lost(self, learner: str) -> None:
        if self.learners_part is not None:
            self.learners_part.lost(learner)

    def failed(self, task: TaskId) -> None:
        """Stop waiting for the task's learner. Failures of older tasks are ignored."""
        if self.learners_part is not None and self.learners_part.request.asks(task):
            self.learners_part.request.release(task.learner)
            self.learners_part.failed.add(task.learner)

    def done(self, now: float) -> bool:
        learners_done = self.learners_part is None or self.learners_part.done(now)
        return learners_done and self.evaluators_part.done(now)

    def full_conclusion(self, remark: str) -> Conclusion:
        """Return the conclusion, and add to its message who did not evaluate the last version, and the `remark`."""
        assert self.conclusion is not None
        message = self.conclusion.message
        if self.learners_part is not None and self.learners_part.has_failed:
            message += "; the evaluation of the last version failed at every learner"
        elif self.learners_part is not None and not self.learners_part.evaluation.reports:
            message += "; no learner evaluated the last version in time"
            if not self.learners_part.request.deadline.waits_for_work:
                message += " (roundDeadlineSeconds)"
        if missing := self.evaluators_part.missing:
            noun = "evaluator" if len(missing) == 1 else "evaluators"
            message += f"; {noun} {', '.join(missing)} did not evaluate the last version in time"
            if not self.evaluators_part.deadline.waits_for_work:
                message += " (evaluation.evaluatorWaitSeconds)"
        if remark and self.conclusion.complete:
            message += f"; {remark}"
        return replace(self.conclusion, message=message)
