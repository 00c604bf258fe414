"""Plans the steps of a federation with shared noise (`metisfl.shared_noise`)."""

from collections.abc import Callable, Collection
from contextlib import suppress

from metisfl.differential_privacy.accountant import divergences, epsilon_of
from metisfl.differential_privacy.budget import BudgetSpentError
from metisfl.differential_privacy.shares import statistics_cost
from metisfl.federation.shared_steps import shared_step
from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.shared_noise import SharedStep, SharedSum
from metisfl.spec import FederationSpec
from metisfl_controller.conductor.background import Background
from metisfl_controller.rounds.values.tasks import TaskId
from metisfl_controller.rounds.values.training_report import TrainingReport
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.privacy import SharedCost, Spent

_ROUNDING = 1e-3
"""A difference of less than this fraction of a step is a rounding error."""


class SharedSteps:
    """Gives all tasks of a sum the same step, and adds up what the steps cost if the masks fail."""

    def __init__(
        self, spec: FederationSpec, earlier_cost: SharedCost, store_thread: StoreThread, background: Background
    ) -> None:
        assert spec.differential_privacy is not None
        self._delta = float(spec.differential_privacy.delta)
        self._store_thread = store_thread
        self._background = background
        self._steps: dict[tuple[int, int], SharedStep] = {}
        """The steps of the current round, by the base version and the attempt of their tasks."""
        self.planned_examples = 0
        """The number of examples for which the latest step was planned."""
        self._cost = earlier_cost

        # If no cost is stored yet, the total begins with the cost of the private statistics.
        has_private_statistics = spec.table is not None and spec.table.is_private
        if has_private_statistics and not self._cost.with_masks.any():
            with suppress(BudgetSpentError):
                cost = statistics_cost(float(spec.differential_privacy.epsilon), self._delta)
                self._cost = SharedCost(cost, cost)

    @property
    def epsilon_without_masks(self) -> float:
        """An upper bound of ε if the masks fail. It counts every sum that was begun, and a learner sends at most one
        share for each."""
        return epsilon_of(self._cost.without_masks, self._delta)

    def of(self, task: TaskId, spec: FederationSpec, spent: Spent, examples: Callable[[], int]) -> SharedStep:
        """Return the step of a task, and plan it if the task is the first of its sum. `spec` is the one in effect.
        `examples` counts the examples that the step samples."""
        key = task.base_version, task.attempt
        if key not in self._steps:
            self.planned_examples = examples()
            step = shared_step(spec, self.planned_examples, task.base_version + 1, spent.divergences, spent.order)

            # Forget the steps of earlier rounds.
            self._steps = {
                (base_version, attempt): planned_step
                for (base_version, attempt), planned_step in self._steps.items()
                if base_version == task.base_version
            }
            self._steps[key] = step
            self._add_cost(step, 1)
        return self._steps[key]

    def reported(self, spent: Spent) -> None:
        """Count steps that this controller does not know of, if a learner reports a higher cost than the known steps
        have.

        This happens after an older backup was restored. Each unknown step is assumed to be like the latest one.
        """
        if not self._steps:
            return
        *_, step = self._steps.values()

        # Divergences add up over steps, so those of the first order suffice to count the steps.
        known_cost = self._cost.with_masks[0]
        step_cost = divergences(step.sampling_rate, step.noise_multiplier, 1)[0]
        if step_cost > 0:
            unknown_steps = (spent.divergences[0] - known_cost) / step_cost
            if unknown_steps > _ROUNDING:
                self._add_cost(step, unknown_steps)

    def _add_cost(self, step: SharedStep, times: float) -> None:
        """Add the cost of taking a step so many `times`, with and without masks, and begin to store the total."""
        self._cost = cost = SharedCost(
            self._cost.with_masks + times * divergences(step.sampling_rate, step.noise_multiplier, 1),
            self._cost.without_masks + times * step.cost_without_masks,
        )
        self._background.start(self._store_thread.run(lambda store: store.privacy.write_shared_cost(cost)))


def shared_sum(reports: Collection[TrainingReport], planned_examples: int) -> SharedSum:
    """Describe the sum of these contributors. Raises SecureAggregationError if they have taken different steps."""
    step_size, *other_step_sizes = {report.step_size for report in reports}
    if other_step_sizes:
        raise SecureAggregationError("its contributors report different steps with shared noise")
    return SharedSum(step_size, max(planned_examples, sum(report.examples for report in reports)))
