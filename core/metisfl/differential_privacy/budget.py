"""A privacy budget: what is left of it, and the noise with which it lasts. Pure.

The controller may choose each training after it has seen the earlier ones. The guarantee holds for such choices if the
budget is enforced at one order, which is fixed before anything is released (Feldman and Zrnic 2021, arXiv 2008.11193).

The reported ε is the smallest over all orders, as in other tools.
"""

import math
from dataclasses import dataclass, field, replace

import numpy as np
from numpy.typing import NDArray

from metisfl.differential_privacy.accountant import (
    MIN_NOISE,
    ORDERS,
    Divergences,
    as_divergences,
    divergences,
    epsilon_of,
    offsets,
    step_divergence,
)

MAX_NOISE = 1e5

MIN_SHARE = 0.25
"""The smallest fraction of its even share of the budget that a round spends, which gives about twice the noise.

Spreading a small remainder over many rounds would add so much noise that they undo the training.
"""

_MARGIN = 1e-7
"""Calibration leaves this part of the budget for rounding errors."""


class BudgetSpentError(Exception):
    """More steps would exceed the budget."""


@dataclass(frozen=True)
class Budget:
    epsilon: float
    delta: float
    spent: Divergences = field(default_factory=as_divergences)
    order: float | None = None
    """The order, one of ORDERS, at which the budget is enforced. The first charge chooses it."""

    @property
    def spent_epsilon(self) -> float:
        return epsilon_of(self.spent, self.delta)

    @property
    def share_left(self) -> float:
        """The part of the budget that is left, from 0 to 1. Unlike ε, it changes by the same amount with each training
        of the same steps."""
        is_usable_order = (self._capacity > 0) & self._enforced
        return float(np.max(1 - self.spent[is_usable_order] / self._capacity[is_usable_order], initial=0))

    def noise_for(self, rate: float, steps: int, rounds_left: int, rounds: int) -> float:
        """Return the smallest noise multiplier with which the remaining budget lasts for `rounds_left` more rounds.

        Each round has `steps` steps, and `rounds` were planned in all. If a round would then spend less than MIN_SHARE
        of its even share, the noise is planned for fewer rounds. Raises BudgetSpentError if not even one is left.
        """
        capacity = self._capacity
        is_usable_order = (capacity > self.spent) & self._enforced
        budget_left = (capacity - self.spent)[is_usable_order]
        largest_share_left = np.max(budget_left / capacity[is_usable_order], initial=0)
        affordable_rounds = math.floor(largest_share_left * rounds / MIN_SHARE)
        if not affordable_rounds:
            raise BudgetSpentError

        # At each order, one step may spend an equal part of what is left.
        per_step = budget_left * (1 - _MARGIN) / (steps * min(rounds_left, affordable_rounds))
        limits = list(zip(ORDERS[is_usable_order].tolist(), per_step.tolist(), strict=True))

        # Bisect on a logarithmic scale. A noise multiplier fits if it keeps the limit of at least one order.
        low = MIN_NOISE
        high = MAX_NOISE
        while high / low > 1 + _MARGIN:
            middle = math.sqrt(low * high)
            fitting = [(order, limit) for order, limit in limits if step_divergence(rate, middle, order) <= limit]
            if fitting:
                high = middle
                limits = fitting  # The other orders cannot fit with less noise.
            else:
                low = middle
        return high

    def gaussian_noise(self, releases: float) -> float:
        """Return the smallest noise multiplier with which the whole budget lasts for `releases` Gaussian releases
        without sampling.

        Raises BudgetSpentError if there is none.
        """
        # At order α, the releases cost releases · α / (2σ²). The order with the largest capacity / α needs least noise.
        best_ratio = float(np.max(self._capacity / ORDERS))
        if best_ratio <= 0:
            raise BudgetSpentError
        return math.sqrt(releases / (2 * best_ratio * (1 - _MARGIN)))

    def charged(self, rate: float, noise: float, steps: int) -> Budget:
        """The budget after these steps. Raises BudgetSpentError if they would exceed it."""
        cost = divergences(rate, noise, steps)
        fits = (self.spent + cost <= self._capacity) & self._enforced
        if not fits.any():
            raise BudgetSpentError

        # Enforce the budget at the order at which it could pay this cost most often.
        best = np.argmax(self._repetitions(cost)[fits])
        return replace(self, spent=self.spent + cost, order=float(ORDERS[fits][best]))

    def trainings(self, rate: float, noise: float, steps: int) -> int:
        """Return how many trainings of `steps` steps the remaining budget can pay for."""
        repetitions = self._repetitions(divergences(rate, noise, steps))
        return math.floor(np.max(repetitions[self._enforced], initial=0))

    def _repetitions(self, cost: Divergences) -> Divergences:
        """For each order, how often the rest of the budget can pay this cost."""
        return (self._capacity - self.spent) / np.maximum(cost, 1e-30)

    @property
    def _capacity(self) -> Divergences:
        """For each order, the largest divergence that the budget allows."""
        return self.epsilon - offsets(self.delta)

    @property
    def _enforced(self) -> NDArray[np.bool_]:
        """For each order, whether the budget may be enforced at it."""
        return np.isin(ORDERS, ORDERS if self.order is None else self.order)
