"""How a study divides its budget between statistics, training and metrics. Pure.

Statistics and training use the same rows, and share one account. Held-out rows are other rows, so the metrics have an
account of their own, with the whole budget. Functions raise BudgetSpentError if no noise is enough for the budget.
"""

from metisfl.differential_privacy.accountant import Divergences, divergences
from metisfl.differential_privacy.budget import Budget

STATISTICS_SHARE = 0.1
"""The statistics' share of the Rényi divergence that the budget allows. It adds about 5 % to the training noise."""

STATISTICS_SUMS = 2


def statistics_noise(epsilon: float, delta: float) -> float:
    """The noise multiplier of each sum of the statistics."""
    return Budget(epsilon, delta).gaussian_noise(STATISTICS_SUMS / STATISTICS_SHARE)


def statistics_cost(epsilon: float, delta: float) -> Divergences:
    return divergences(1, statistics_noise(epsilon, delta), STATISTICS_SUMS)


def metrics_noise(epsilon: float, delta: float, versions: int) -> float:
    """Return the noise multiplier of each histogram with which the budget lasts for `versions` evaluations."""
    return Budget(epsilon, delta).gaussian_noise(versions)


def metrics_cost(epsilon: float, delta: float, share: float = 1.0) -> Divergences:
    """The privacy loss of this share of the planned evaluations."""
    return share * divergences(1, metrics_noise(epsilon, delta, 1), 1)
