"""Lets all learners evaluate a version before the next round, in which only some of them will train."""

from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.learners import Learners
from metisfl_controller.rounds.evaluation.request import EvaluationRequest
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.values.evaluation import Evaluation
from metisfl_controller.rounds.values.names import by_number
from metisfl_controller.rounds.values.tasks import Kind

_ATTEMPT = 0
"""Other evaluations count from 1. A learner would take the same id for a task that it has already done."""


class AllLearnersEvaluation:
    """Asks the ready learners once for each version, while nobody trains. It does not wait for absent learners."""

    def __init__(self, learners: Learners) -> None:
        self._learners = learners
        self._request: EvaluationRequest | None = None
        self._latest_version: int | None = None

    @property
    def is_running(self) -> bool:
        return self._request is not None

    def is_due(self, plan: Plan, version: int) -> bool:
        return plan.evaluates_between_rounds and plan.evaluates(version) and version != self._latest_version

    def begin(self, plan: Plan, version: int, now: float) -> None:
        learners = self._learners
        self._latest_version = version
        self._request = EvaluationRequest(learners, Evaluation(version), plan.deadline(now), may_be_final=False)
        for learner in by_number(learners.ready):
            learners.discard_others(None, learners.take_reported(learner))
            self._request.ask(learners.task(Kind.EVALUATE, version, learner, _ATTEMPT), version)

    def handle(self, event: m.Event) -> None:
        if self._request is not None:
            self._request.handle(event)

    def finish(self, now: float) -> Evaluation | None:
        """End and return the evaluation if nobody is left to wait for or the time is over, and None otherwise."""
        request = self._request
        if request is None or (request.outstanding and not request.is_overdue(now, request.outstanding)):
            return None
        self.abandon("its deadline has passed")
        return request.evaluation

    def abandon(self, reason: str) -> None:
        if self._request is not None:
            self._request.cancel(reason)
        self._request = None
