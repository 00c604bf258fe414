"""Firth's penalised likelihood (Biometrika 80:27, 1993), whose maximum is finite even if a group has no events. Pure.

The penalty is half the logarithm of the determinant of the information. For an odds ratio of two groups, it adds one
half to each cell. Its gradient is taken by finite differences, so it needs no further derivatives of a model.
"""

from collections.abc import Callable

import numpy as np
from numpy.typing import NDArray

from metisfl.extensions.analysis import Arrays
from metisfl_analyses.built_in import Floats, symmetric
from metisfl_analyses.regression import newton

_DIFFERENCE = 1e-6

_CONVERGED = 1e-9
"""A smaller gain leaves the coefficients about 10⁻⁴ standard errors from the maximum."""

_STEP_LENGTHS = (2, 1, 1 / 2, 1 / 4, 1 / 16, 1 / 256)
"""The information lacks the curvature of the penalty, so each step takes the best of these lengths."""


def fit(sums_at: Callable[[Floats], Arrays], beta: Floats, kept: NDArray[np.bool_]) -> tuple[Floats, Floats] | None:
    """Maximise the penalised likelihood, and return the coefficients and their covariance, or None without convergence.

    `sums_at` gives the likelihood, the score and the triangle of the information at some coefficients. The search
    starts at `beta`, and changes only the coefficients that are `kept`.
    """

    def penalty(sums: Arrays) -> float:
        sign, logarithm = np.linalg.slogdet(symmetric(sums["information"])[np.ix_(kept, kept)])
        return float(logarithm) / 2 if sign > 0 else -np.inf

    def penalised_likelihood(coefficients: Floats) -> float:
        sums = sums_at(coefficients)
        return float(sums["likelihood"]) + penalty(sums)

    shifts = _DIFFERENCE * np.eye(len(beta))[kept]
    for _ in range(newton.MAX_ITERATIONS):
        sums = sums_at(beta)
        covariance = newton.inverse(symmetric(sums["information"]), kept)
        if covariance is None:
            return None
        shifted_penalties = np.array([penalty(sums_at(beta + shift)) for shift in shifts])
        score = sums["score"].copy()
        score[kept] += (shifted_penalties - penalty(sums)) / _DIFFERENCE
        step = covariance @ score
        if step @ score < _CONVERGED:
            return beta, covariance
        beta = max([beta + length * step for length in _STEP_LENGTHS], key=penalised_likelihood)
    return None
