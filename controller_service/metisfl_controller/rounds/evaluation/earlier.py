"""Lets the learners evaluate the earlier result when the comparison begins again on other held-out examples.

That version then stays the result until another one beats it. Otherwise, a run that is continued with more rows could
only choose among versions that descend from its last one, which has often overfitted.

With masked metrics, it gives a version that votes have chosen its total, once all sites are back.
"""

from collections.abc import Callable, Sequence

from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.learners import Learners
from metisfl_controller.rounds.bookkeeping.termination import Termination
from metisfl_controller.rounds.evaluation.masked import TotalWait
from metisfl_controller.rounds.evaluation.request import EvaluationRequest
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.values.deadline import Deadline
from metisfl_controller.rounds.values.evaluation import Evaluation
from metisfl_controller.rounds.values.names import by_number
from metisfl_controller.rounds.values.tasks import Kind


class EarlierEvaluation:
    """Evaluates the earlier results one after the other, while nobody trains. Only the history knows which they are.

    It does not wait for absent learners. Metrics that lack one are dropped, and the end of the run tries once more.
    """

    def __init__(self, learners: Learners, termination: Termination, total: TotalWait) -> None:
        self._learners = learners
        self._termination = termination
        self._total = total
        self._compared: Sequence[int] | None = None
        """The versions that were being compared at the last `begin`."""
        self._then: Callable[[], None] | None = None
        self._remaining: list[int] | None = None
        """The versions that are still to be evaluated; None until the history has named them."""
        self._request: EvaluationRequest | None = None
        self._attempt = 1

    @property
    def is_running(self) -> bool:
        return self._then is not None

    @property
    def _without_total(self) -> int | None:
        """The version that votes have chosen, if it can get a total now."""
        lead = self._termination.lead
        return lead.best if lead is not None and lead.can_get_total else None

    def may_be_needed(self, plan: Plan) -> bool:
        if self._without_total is not None:
            return True
        is_sampled = plan.evaluates_a_sample or self._termination.learners_take_turns
        return plan.evaluates_earlier_results and not is_sampled and self._termination.comparison.leaves_out_versions

    def is_due_between_rounds(self, plan: Plan) -> bool:
        has_begun_again = self._termination.comparison.versions() is not self._compared
        is_due = has_begun_again or self._without_total is not None
        return is_due and not plan.works_between_rounds and self.may_be_needed(plan)

    def begin(self, then: Callable[[], None]) -> None:
        """Ask for the earlier results. `step` calls `then` when it has finished with them."""
        self._compared = self._termination.comparison.versions()
        self._then = then
        self._remaining = None if self._without_total is None else [self._without_total]
        self._termination.lead = None
        if self._remaining is None:
            self._learners.emit(m.FindEarlierResults())

    def handle(self, event: m.Event) -> None:
        """Process an event of the state machine. Events that do not concern this evaluation are ignored."""
        if isinstance(event, m.EarlierResultsFound):
            self._remaining = list(event.versions)
        elif self._request is not None:
            self._request.handle(event)

    def step(self, plan: Plan, now: float) -> None:
        """Record the metrics that are complete, and go on to the next version."""
        if self._remaining is None or self._then is None:
            return
        if (request := self._request) is not None:
            if request.outstanding and not request.is_overdue(now, request.outstanding):
                return
            if not request.evaluation.settled:
                request.cancel("its deadline has passed")
            if self._total.waits_for(request.evaluation):
                return
            self._record(request.evaluation)
            self._request = None
        if self._remaining:
            self._ask(self._remaining.pop(0), plan.deadline(now))
        else:
            then, self._then = self._then, None
            then()

    def _ask(self, version: int, deadline: Deadline) -> None:
        learners = self._learners
        self._request = EvaluationRequest(learners, Evaluation(version), deadline)
        self._attempt += 1  # A learner would take the same id for a task that it has already done.
        for learner in by_number(learners.ready):
            learners.discard_others(None, learners.take_reported(learner))
            self._request.ask(learners.task(Kind.EVALUATE, version, learner, self._attempt), version)

    def _record(self, evaluation: Evaluation) -> None:
        panel = self._termination.panel_of(evaluation.reports)
        means = evaluation.means()
        if means and self._termination.comparison.accepts(panel):
            self._learners.emit(m.RecordMetrics(evaluation.version, means, reports=evaluation.reports, panel=panel))
