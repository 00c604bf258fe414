"""Tails and quantiles of the normal, t, F and χ² distributions. SciPy has them, but the images do not have SciPy."""

import math
from functools import cache
from statistics import NormalDist

Z95 = NormalDist().inv_cdf(0.975)


def two_sided_p(statistic: float, freedom: int | None = None) -> float:
    """Return the two-sided p-value of Student's t distribution, or of the normal distribution if `freedom` is None."""
    if freedom is None or not statistic:
        return math.erfc(abs(statistic) / math.sqrt(2))
    return f_test_p(statistic * statistic, 1, freedom)


def f_test_p(chi_square: float, freedom: int, residual_freedom: int) -> float:
    """Return the upper tail probability of the F distribution at `chi_square` / `freedom`."""
    if chi_square <= 0:
        return 1.0
    x = residual_freedom / (residual_freedom + chi_square)
    rest = chi_square / (residual_freedom + chi_square)
    a = residual_freedom / 2
    b = freedom / 2
    # The continued fraction converges quickly below this limit. Above it, Iₓ(a, b) = 1 - I₁₋ₓ(b, a) is used.
    if x < (a + 1) / (a + b + 2):
        return _incomplete_beta(a, b, x, rest)
    return 1 - _incomplete_beta(b, a, rest, x)


def wald_p(chi_square: float, freedom: int, residual_freedom: int | None) -> float:
    """Return the p-value of a Wald statistic: of the F test if its variance was estimated with `residual_freedom`."""
    if residual_freedom is None:
        return chi_square_p(chi_square, freedom)
    return f_test_p(chi_square, freedom, residual_freedom)


@cache
def critical_value(freedom: int | None = None) -> float:
    """Return the statistic whose two-sided p-value is 0.05. For Student's t, it is found by bisection."""
    if freedom is None:
        return Z95
    low = Z95
    high = 13.0
    for _ in range(50):
        middle = (low + high) / 2
        if two_sided_p(middle, freedom) > 0.05:
            low = middle
        else:
            high = middle
    return low


def chi_square_p(statistic: float, freedom: int) -> float:
    """Return the upper tail probability of the χ² distribution, as a finite sum (Abramowitz and Stegun, 26.4.4 and
    26.4.5).
    """
    if statistic <= 0:
        return 1.0
    half = statistic / 2
    is_odd = freedom % 2
    powers = (index + is_odd / 2 for index in range(freedom // 2))
    series = sum(math.exp(power * math.log(half) - half - math.lgamma(power + 1)) for power in powers)
    return min(series + is_odd * math.erfc(math.sqrt(half)), 1.0)


def _incomplete_beta(a: float, b: float, x: float, rest: float) -> float:
    """Return the regularised incomplete beta function Iₓ(a, b), where `rest` is 1 - x.

    It is computed as a continued fraction (Abramowitz and Stegun, 26.5.8).
    """
    if not x or not rest:
        return x
    fraction = 1.0
    for m in range(300, -1, -1):
        even = (m + 1) * (b - m - 1) * x / ((a + 2 * m + 1) * (a + 2 * m + 2))
        odd = -(a + m) * (a + b + m) * x / ((a + 2 * m) * (a + 2 * m + 1))
        fraction = 1 + odd / (1 + even / fraction)
    logarithm = a * math.log(x) + b * math.log(rest) + math.lgamma(a + b) - math.lgamma(a) - math.lgamma(b)
    return math.exp(logarithm) / (a * fraction)
