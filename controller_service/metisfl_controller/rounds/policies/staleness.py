"""The weight of updates that were trained from an older version.

The staleness τ of an update is the number of versions that were created since its base, or 0 if its base is the newest.
All weights are 1 at τ = 0, and never increase with τ (FedAsync, arXiv 1903.03934, section 5.2).
"""

from collections.abc import Callable

from metisfl.spec.protocol import StalenessSpec, StalenessType

Weight = Callable[[int], float]
"""A function from the staleness τ to its weight s(τ), with 0 < s ≤ 1."""


def constant(staleness: int) -> float:
    """Return the weight s(τ) = 1 for every staleness τ."""
    return 1.0


def polynomial(exponent: float) -> Weight:
    """Return the function s(τ) = (1 + τ)^-exponent, which weighs an update by its staleness τ."""
    return lambda staleness: float((1 + staleness) ** -exponent)


def hinge(a: float, b: int) -> Weight:
    """Return the function that weighs an update by its staleness τ: 1 up to τ = b, then 1 / (a·(τ − b) + 1)."""
    return lambda staleness: 1.0 if staleness <= b else 1.0 / (a * (staleness - b) + 1.0)


def weight_of(spec: StalenessSpec) -> Weight:
    match spec.type:
        case StalenessType.CONSTANT:
            return constant
        case StalenessType.POLYNOMIAL:
            return polynomial(float(spec.exponent_or_default))
        case StalenessType.HINGE:
            return hinge(float(spec.a_or_default), spec.b_or_default)
