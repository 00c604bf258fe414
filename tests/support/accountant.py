"""Rényi differential privacy of the sampled Gaussian mechanism (arXiv 1908.10530), by plain numerical integration."""

from functools import cache

import numpy as np

ORDERS = np.geomspace(1.05, 1100, 160)


@cache
def divergences(rate, noise):
    """Of one step, for each order: log E[(1 − q + q·exp((2z − 1) / 2σ²))^α] / (α − 1), where z ~ N(0, σ²)."""
    if rate == 1 or noise < 0.05:
        return ORDERS / (2 * noise**2)
    # In units of σ. The integrand has its mass between 0 and α / σ.
    x = np.linspace(-12, ORDERS / noise + 12, 4000)
    ratios = np.logaddexp(np.log1p(-rate), np.log(rate) + x / noise - 1 / (2 * noise**2))
    logs = ORDERS * ratios - x**2 / 2 + np.log((x[1] - x[0]) / np.sqrt(2 * np.pi))
    largest = logs.max(axis=0)
    return (largest + np.log(np.exp(logs - largest).sum(axis=0))) / (ORDERS - 1)


def gaussian(budget, delta):
    """1 / 2σ² of the one Gaussian release that spends the whole budget."""
    return float(np.max((budget - np.log1p(-1 / ORDERS) + np.log(delta * ORDERS) / (ORDERS - 1)) / ORDERS))


def epsilon(total, delta):
    """For divergences of shape (…, orders), by Theorem 21 of arXiv 1905.09982."""
    return (total + np.log1p(-1 / ORDERS) - np.log(delta * ORDERS) / (ORDERS - 1)).min(axis=-1)
