"""Lets the evaluators evaluate the result of a run, if that is an earlier version which some of them have skipped."""

from collections.abc import Callable
from dataclasses import dataclass, field

from metisfl_controller.rounds import messages as m
from metisfl_controller.rounds.evaluation.evaluators import Evaluators
from metisfl_controller.rounds.evaluation.interface import CurrentEvaluation, End
from metisfl_controller.rounds.plan import Plan
from metisfl_controller.rounds.policies.termination.conclusion import Conclusion
from metisfl_controller.rounds.values.deadline import Deadline


@dataclass(eq=False)
class ResultEvaluation(CurrentEvaluation):
    """The last step of a run, which then ends with `conclusion` and publishes the version `published`.

    Only the history knows which version is the best. New metrics can change that, so the question is repeated after
    each evaluation.
    """

    conclusion: Conclusion
    published: int
    evaluators: Evaluators
    deadline: Deadline
    emit: Callable[[m.Command], None]
    _version: int | None = None
    """The version that is being evaluated."""

    _tried: set[int] = field(default_factory=set)
    _is_done: bool = False

    def __post_init__(self) -> None:
        self._find()

    def handle(self, event: m.Event) -> None:
        if isinstance(event, m.ResultFound):
            self._found(event)

    def step(self, plan: Plan, now: float, ending: Conclusion | None) -> End | None:
        return End(self.conclusion, self.published) if self._done(now) else None

    def _find(self) -> None:
        """Ask which version is the result."""
        self._version = None
        self.emit(m.FindResult(self.published))

    def _found(self, result: m.ResultFound) -> None:
        # The new metrics replace the stored ones, so they must include every evaluator that those have.
        would_add_evaluators = result.evaluated_by < self.evaluators.connected
        if result.version in self._tried or not would_add_evaluators:
            self._is_done = True
            return
        self._tried.add(result.version)
        self._version = result.version
        self.evaluators.evaluate_result(result)

    def _done(self, now: float) -> bool:
        if self._version is None:
            return self._is_done
        expected = self.evaluators.still_expected(self._version)
        if not expected:
            self._find()
            return False
        return self.deadline.has_passed(now, lambda: self.evaluators.progress.any_working(expected, now))
