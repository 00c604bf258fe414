"""Sums readable updates in rounds whose attempts each begin a new sum."""

from metisfl_controller.aggregation.rule import Rule, RuleContext
from metisfl_controller.aggregation.rules.mean import MeanOptions, WeightedMean
from metisfl_controller.conductor.privacy.shared_noise import SharedSteps
from metisfl_controller.conductor.summation.base import Summation
from metisfl_controller.conductor.versions.versions import Versions


class PlannedMean(WeightedMean):
    """Divides the sum of the updates by the planned examples, as `SharedSum` does under masks."""

    def __init__(self, context: RuleContext, shared: SharedSteps) -> None:
        super().__init__(context.encoding, MeanOptions.of(context))
        self.needs_base = True
        self._shared = shared

    def divisor(self) -> float:
        return max(self.total_weight, self._shared.planned_examples)


class RestartedSummation(Summation):
    """The summation for `RestartedTraining`."""

    def __init__(self, versions: Versions, shared: SharedSteps) -> None:
        self._versions = versions
        self._shared = shared

    def rule_of(self, context: RuleContext) -> Rule:
        return PlannedMean(context, self._shared)

    async def begin(self) -> None:
        # Updates that an abandoned attempt had accepted are not in any version.
        self._versions.accepted.clear()
