"""The evaluation of the last version. Learners evaluate it in a separate task, because there is no further round in
which they would download it. Evaluators get some time to report it."""

from collections.abc import Callable, Collection
from dataclasses import dataclass, field, replace
from itertools import chain

from metisfl.api.documents import LearnerActivity
from metisfl.api.reasons import RunReason
from metisfl.time_limits import DEADLINE_SECONDS
from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.learners import Learners
from metisfl_controller.rounds.bookkeeping.sites import Sites
from metisfl_controller.rounds.bookkeeping.termination import Termination
from metisfl_controller.rounds.evaluation.evaluators import Evaluators
from metisfl_controller.rounds.evaluation.interface import CurrentEvaluation, Finish, Outcome, Resume
from metisfl_controller.rounds.evaluation.judge import EvaluationJudge
from metisfl_controller.rounds.evaluation.masked import TotalWait
from metisfl_controller.rounds.evaluation.request import EvaluationRequest
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.termination.conclusion import Conclusion
from metisfl_controller.rounds.values.deadline import Deadline
from metisfl_controller.rounds.values.evaluation import Evaluation
from metisfl_controller.rounds.values.names import by_number
from metisfl_controller.rounds.values.tasks import Kind

_URGENT = (RunReason.STOPPED, RunReason.MAX_DURATION_REACHED, RunReason.MAX_ACTIVE_TIME_REACHED)
"""A run that ends for these reasons does not wait until a cancelled training returns."""


def _is_urgent(conclusion: Conclusion | None) -> bool:
    return conclusion is not None and conclusion.reason in _URGENT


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

    @classmethod
    def begin(
        cls,
        conclusion: Conclusion | None,
        plan: Plan,
        learners: Learners,
        evaluation: Evaluation,
        now: float,
        *,
        returning: bool,
    ) -> LearnersPart:
        """Ask the ready learners. If others are `returning` after a restart, they get some time to reconnect."""
        part = cls(
            EvaluationRequest(learners, evaluation, plan.deadline(now)),
            expected=plan.expected_learners,
            complete_at=now + plan.gather_grace if returning else now,
            waits_for_lost=plan.waits_for_work and not _is_urgent(conclusion),
        )
        for learner in by_number(learners.ready):
            part.ask(learner)
        return part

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

    def handle(self, event: m.Event) -> None:
        match event:
            case m.Evaluated(learner, version, report):
                self.request.record(learner, version, report)
            case m.LearnerLost(learner):
                if self.waits_for_lost and learner in self.request.outstanding:
                    self._lost.add(learner)
                self.request.outstanding.discard(learner)
            case m.TaskFailed(task) if self.request.asks(task):
                self.request.release(task.learner)
                self.failed.add(task.learner)
            case _:
                pass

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

    @classmethod
    def begin(
        cls, conclusion: Conclusion | None, plan: Plan, evaluators: Evaluators, sites: Sites, version: int, now: float
    ) -> EvaluatorsPart:
        """Begin to wait. Evaluators get each version without being asked here."""
        pod_seconds = DEADLINE_SECONDS if plan.evaluator_wait is None else plan.evaluator_wait
        return cls(
            evaluators,
            version,
            expected=plan.evaluators,
            complete_at=now + plan.gather_grace,
            deadline=plan.evaluators_deadline(now),
            has_sound_pod=sites.has_sound_pod,
            pods_until=now if _is_urgent(conclusion) else now + pod_seconds,
        )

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


@dataclass(eq=False)
class FinalEvaluation(CurrentEvaluation):
    """The evaluation of the last version by learners and evaluators. `conclusion` says why there are no more rounds, or
    is None if a parent has requested the evaluation. `learners_part` is None if the learners' metrics are already
    known."""

    conclusion: Conclusion | None
    learners_part: LearnersPart | None
    evaluators_part: EvaluatorsPart
    termination: Termination
    judge: EvaluationJudge
    total: TotalWait
    end_request: Callable[[], bool]
    """Ends the request of a parent, and returns whether there was one, so that the federation continues."""

    def handle(self, event: m.Event) -> None:
        if self.learners_part is not None:
            self.learners_part.handle(event)

    def appeared(self, learner: str, now: float) -> bool:
        """Ask a learner that has become ready, unless only evaluators have time left. Returns whether it got a task."""
        if self.learners_part is None or now >= self.learners_part.request.deadline.at:
            return False
        self.learners_part.ask(learner)
        return True

    def step(self, plan: Plan, now: float, ending: Conclusion | None) -> Outcome | None:
        """Record the metrics once they are complete. If they meet a criterion, that becomes the conclusion."""
        while verdict := self.judge.by_evaluators():
            self.conclusion = verdict.conclusion
        learners_done = self.learners_part is None or self.learners_part.done(now)
        if not (learners_done and self.evaluators_part.done(now)):
            return None

        if self.learners_part is not None:
            if self.total.waits_for(self.learners_part.evaluation):
                return None
            self.conclusion = self.judge.record(self.learners_part.evaluation, conclusive=True) or self.conclusion

        if self.end_request():
            return Resume()
        return Finish(self._full_conclusion(), self.evaluators_part.version, self.evaluators_part.deadline)

    def _full_conclusion(self) -> Conclusion:
        """Return the conclusion, and add to its message who did not evaluate the last version, and what was missing."""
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
        if (remark := self.termination.remark) and self.conclusion.complete:
            message += f"; {remark}"
        return replace(self.conclusion, message=message)
