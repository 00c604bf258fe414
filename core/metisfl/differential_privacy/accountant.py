"""The Rényi accountant for the Gaussian mechanism on Poisson samples (Mironov et al. 2019, arXiv 1908.10530).

A step includes each unit with probability `rate`, and adds noise with `noise` times the largest norm of a unit as its
standard deviation. The privacy loss of steps is one Rényi divergence for each of `ORDERS`. Losses add up.
"""

import math
from collections.abc import Sequence
from functools import lru_cache

import numpy as np
from numpy.typing import NDArray

type Divergences = NDArray[np.float64]
"""The Rényi divergences of a privacy loss, one for each of ORDERS."""

ORDERS = np.array([*(1 + tenth / 10 for tenth in range(1, 100)), *range(12, 64), 80, 96, 128, 192, 256, 384, 512, 1024])
"""The orders of the divergences: those of Opacus, and higher ones for small budgets. Files and messages depend on them,
so they must not change."""

MIN_NOISE = 0.1
"""Below this noise multiplier, steps are accounted as if every unit were in each, which is an upper bound."""

_TAIL = 12.0
"""Standard deviations beyond which the integrand is negligible."""


@lru_cache(maxsize=4096)
def step_divergence(rate: float, noise: float, order: float) -> float:
    """The divergence of one step: log E[(1 − q + q · exp((2z − 1) / 2σ²))^α] / (α − 1), with z ~ N(0, σ²)."""
    if rate >= 1 or noise < MIN_NOISE:
        return order / (2 * noise**2)

    # The expectation is an integral over z / σ, computed with logarithms to avoid overflow.
    # The integrand is analytic, so the trapezoidal rule is exact to rounding with this spacing.
    points = np.arange(-_TAIL, order / noise + _TAIL, min(noise, 1.0) / 2)
    log_density = -(points**2) / 2
    log_ratio = np.logaddexp(math.log1p(-rate), math.log(rate) + points / noise - 1 / (2 * noise**2))
    log_expectation = _log_sum_exp(log_density + order * log_ratio) - _log_sum_exp(log_density)
    return max(0.0, log_expectation / (order - 1))


def divergences(rate: float, noise: float, steps: int) -> Divergences:
    """Return the privacy loss of `steps` steps.

    `rate` is the sampling rate, above 0 and at most 1. `noise` is the noise multiplier, above 0.
    """
    return np.array([steps * step_divergence(rate, noise, order) for order in ORDERS.tolist()])


def offsets(delta: float) -> Divergences:
    """Return, for each order, the term that converts a divergence to ε (Balle et al. 2020, arXiv 1905.09982, theorem
    21).
    """
    terms: Divergences = np.log1p(-1 / ORDERS) - (math.log(delta) + np.log(ORDERS)) / (ORDERS - 1)
    return terms


def epsilon_of(spent: Divergences, delta: float) -> float:
    """The smallest ε for which these divergences give (ε, δ)-differential privacy."""
    return max(0.0, float(np.min(spent + offsets(delta)))) if spent.any() else 0.0


def as_divergences(values: Sequence[float] = ()) -> Divergences:
    """Divergences from a file or a message; zeros if there are none. Raises ValueError."""
    loss = np.array(values, np.float64) if len(values) else np.zeros_like(ORDERS)
    if loss.shape != ORDERS.shape or not (np.isfinite(loss) & (loss >= 0)).all():
        raise ValueError(f"a privacy loss must be {len(ORDERS)} finite numbers that are not negative")
    return loss


def _log_sum_exp(logarithms: NDArray[np.float64]) -> float:
    """Return log Σ exp(x) over the values x of `logarithms`, without overflow."""
    largest = float(logarithms.max())
    return largest + math.log(np.exp(logarithms - largest).sum())
