"""Chooses the evaluation that runs while nobody trains. There is at most one at a time, in this order:

    between two rounds:  `all_learners`, `earlier`
    at the end:          `final`, `earlier`, `result`

Each module says why its evaluation exists. Most runs need only the final one.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import count

from metisfl_controller.rounds.bookkeeping.learners import Learners
from metisfl_controller.rounds.bookkeeping.termination import Termination
from metisfl_controller.rounds.evaluation.all_learners import AllLearnersEvaluation
from metisfl_controller.rounds.evaluation.earlier import EarlierEvaluation, may_be_needed, version_without_total
from metisfl_controller.rounds.evaluation.evaluators import Evaluators
from metisfl_controller.rounds.evaluation.final import EvaluatorsPart, FinalEvaluation, LearnersPart
from metisfl_controller.rounds.evaluation.interface import CurrentEvaluation, Finish, Outcome, Resume
from metisfl_controller.rounds.evaluation.judge import EvaluationJudge
from metisfl_controller.rounds.evaluation.masked import TotalWait
from metisfl_controller.rounds.evaluation.result import ResultEvaluation
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.termination.conclusion import Conclusion
from metisfl_controller.rounds.values.evaluation import Evaluation, EvaluationReport


@dataclass
class EvaluationChoice:
    """Begins the evaluation that is due, and remembers which ones have taken place.

    `version` is always the newest one. `returning` says that the controller was restarted, and learners are
    reconnecting.
    """

    learners: Learners
    evaluators: Evaluators
    termination: Termination
    judge: EvaluationJudge
    total: TotalWait
    end_request: Callable[[], bool]
    """Ends the request of a parent, and returns whether there was one, so that the federation continues."""

    _evaluated_by_all: int | None = None
    """The latest version that all learners were asked to evaluate."""

    _compared: Sequence[int] | None = None
    """The versions that were being compared when the earlier results were last evaluated."""

    _attempts: Iterator[int] = field(default_factory=lambda: count(2))
    """Numbers the evaluations of earlier results. Their versions have had a task with attempt 1."""

    def between_rounds(self, plan: Plan, version: int, now: float, *, returning: bool) -> CurrentEvaluation | None:
        """Begin an evaluation that comes before the next round, if there is one."""
        if plan.evaluates_between_rounds and plan.evaluates(version) and version != self._evaluated_by_all:
            self._evaluated_by_all = version
            return AllLearnersEvaluation(self.learners, version, plan.deadline(now))

        # After a restart, the interrupted round comes first, because learners may still be working on it.
        if returning or plan.works_between_rounds:
            return None
        has_begun_again = self.termination.comparison.versions() is not self._compared
        is_due = has_begun_again or version_without_total(self.termination) is not None
        if is_due and may_be_needed(plan, self.termination):
            return self._of_earlier_results(then=Resume())
        return None

    def final(
        self,
        conclusion: Conclusion | None,
        plan: Plan,
        version: int,
        reports: Mapping[str, EvaluationReport],
        now: float,
        *,
        returning: bool,
    ) -> CurrentEvaluation:
        """Begin the evaluation of the last version. `reports` are the metrics of it that have already arrived."""
        learners_part = None
        if plan.trains_on_rounded or not self.judge.knows(version):
            evaluation = Evaluation(version, {} if plan.trains_on_rounded else dict(reports))
            learners_part = LearnersPart.begin(conclusion, plan, self.learners, evaluation, now, returning=returning)
        return FinalEvaluation(
            conclusion=conclusion,
            learners_part=learners_part,
            evaluators_part=EvaluatorsPart.begin(conclusion, plan, self.evaluators, self.learners.sites, version, now),
            termination=self.termination,
            judge=self.judge,
            total=self.total,
            end_request=self.end_request,
        )

    def before_end(self, finish: Finish, plan: Plan, version: int, now: float) -> CurrentEvaluation | None:
        """Begin the next evaluation that the run's result needs, if there is one."""
        if not finish.conclusion.complete:
            return None
        if not finish.has_compared and may_be_needed(plan, self.termination):
            return self._of_earlier_results(then=replace(finish, has_compared=True))

        if plan.keeps_best:
            may_lack_result = bool(self.evaluators.connected)
        else:
            may_lack_result = finish.published != version and bool(self.evaluators.not_reported(finish.published, ()))
        deadline = plan.evaluators_deadline(now) if finish.deadline.waits_for_work else finish.deadline
        if may_lack_result and now < deadline.at:
            return ResultEvaluation(finish.conclusion, finish.published, self.evaluators, deadline, self.learners.emit)
        return None

    def _of_earlier_results(self, then: Outcome) -> CurrentEvaluation:
        self._compared = self.termination.comparison.versions()
        return EarlierEvaluation(self.learners, self.termination, self.total, self._attempts, then)
