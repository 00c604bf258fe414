"""Lets the learners evaluate the earlier result when the comparison begins again on other held-out examples.

That version then stays the result until another one beats it. Otherwise, a run that is continued with more rows could
only choose among versions that descend from its last one, which has often overfitted.

With masked metrics, it gives a version that votes have chosen its total, once all sites are back.
"""

from collections.abc import Iterator

from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.learners import Learners
from metisfl_controller.rounds.bookkeeping.termination import Termination
from metisfl_controller.rounds.evaluation.interface import CurrentEvaluation, Outcome
from metisfl_controller.rounds.evaluation.masked import TotalWait
from metisfl_controller.rounds.evaluation.request import EvaluationRequest
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.termination.conclusion import Conclusion
from metisfl_controller.rounds.values.evaluation import Evaluation


def version_without_total(termination: Termination) -> int | None:
    """Return the version that votes have chosen, if it can get a total now."""
    lead = termination.lead
    return lead.best if lead is not None and lead.can_get_total else None


def may_be_needed(plan: Plan, termination: Termination) -> bool:
    if version_without_total(termination) is not None:
        return True
    is_sampled = plan.evaluates_a_sample or termination.learners_take_turns
    return plan.evaluates_earlier_results and not is_sampled and termination.comparison.leaves_out_versions


class EarlierEvaluation(CurrentEvaluation):
    """Evaluates the earlier results one after the other, and returns `then`. Only the history knows which they are.

    It does not wait for absent learners. Metrics that lack one are dropped, and the end of the run tries once more.
    `attempts` must not repeat a number, because a learner would take the same id for a task that it has already done.
    """

    def __init__(
        self, learners: Learners, termination: Termination, total: TotalWait, attempts: Iterator[int], then: Outcome
    ) -> None:
        self._learners = learners
        self._termination = termination
        self._total = total
        self._attempts = attempts
        self._then = then
        self._request: EvaluationRequest | None = None

        chosen = version_without_total(termination)
        termination.lead = None
        self._remaining = None if chosen is None else [chosen]
        """The versions that are still to be evaluated; None until the history has named them."""
        if self._remaining is None:
            learners.emit(m.FindEarlierResults())

    def handle(self, event: m.Event) -> None:
        if isinstance(event, m.EarlierResultsFound):
            self._remaining = list(event.versions)
        elif self._request is not None:
            self._request.handle(event)

    def step(self, plan: Plan, now: float, ending: Conclusion | None) -> Outcome | None:
        """Record the metrics that are complete, and go on to the next version."""
        if self._remaining is None:
            return None
        if (request := self._request) is not None:
            if request.waits(now):
                return None
            if not request.evaluation.settled:
                request.cancel("its deadline has passed")
            if self._total.waits_for(request.evaluation):
                return None
            self._record(request.evaluation)
        if not self._remaining:
            return self._then
        self._request = EvaluationRequest(self._learners, Evaluation(self._remaining.pop(0)), plan.deadline(now))
        self._request.ask_all(next(self._attempts))
        return None

    def _record(self, evaluation: Evaluation) -> None:
        panel = self._termination.panel_of(evaluation.reports)
        means = evaluation.means()
        if means and self._termination.comparison.accepts(panel):
            self._learners.emit(m.RecordMetrics(evaluation.version, means, reports=evaluation.reports, panel=panel))
