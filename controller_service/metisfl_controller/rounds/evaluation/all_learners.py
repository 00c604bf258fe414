"""Lets all learners evaluate a version before the next round, in which only some of them will train."""

from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.bookkeeping.learners import Learners
from metisfl_controller.rounds.evaluation.interface import CurrentEvaluation, Resume
from metisfl_controller.rounds.evaluation.request import EvaluationRequest
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.termination.conclusion import Conclusion
from metisfl_controller.rounds.values.deadline import Deadline
from metisfl_controller.rounds.values.evaluation import Evaluation

_ATTEMPT = 0
"""Other evaluations count from 1. A learner would take the same id for a task that it has already done."""


class AllLearnersEvaluation(CurrentEvaluation):
    """Asks the ready learners once. It does not wait for absent learners."""

    def __init__(self, learners: Learners, version: int, deadline: Deadline) -> None:
        self._request = EvaluationRequest(learners, Evaluation(version), deadline, may_be_final=False)
        self._request.ask_all(_ATTEMPT)

    def handle(self, event: m.Event) -> None:
        self._request.handle(event)

    def step(self, plan: Plan, now: float, ending: Conclusion | None) -> Resume | None:
        if not self._request.waits(now):
            self._request.cancel("its deadline has passed")
            return Resume(self._request.evaluation)
        if ending is not None:
            self._request.cancel(ending.message)
            return Resume()
        return None
