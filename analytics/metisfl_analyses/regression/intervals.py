"""Wald intervals and p-values, as the fields of a result. Pure."""

import math
from typing import Any

from metisfl_analyses.distributions import critical_value, two_sided_p

_LARGEST_EXPONENT = 709
"""About the largest number whose exponential fits into a float."""


def interval_fields(
    estimate: float, error: float, freedom: int | None = None, *, has_ratio: bool = False
) -> dict[str, Any]:
    """Return an estimate, its standard error and its 95 % interval, which uses the t distribution with `freedom`.

    With `has_ratio`, the exponentials of the estimate and of its limits are added, unless they would overflow.
    """
    half_width = critical_value(freedom) * error
    values = {"estimate": estimate, "lower": estimate - half_width, "upper": estimate + half_width}
    named_values = zip(("ratio", "ratio_lower", "ratio_upper"), values.values(), strict=True)
    ratios = {name: math.exp(value) for name, value in named_values if has_ratio and value < _LARGEST_EXPONENT}
    return {**values, **ratios, "standard_error": error}


def effect_fields(estimate: float, error: float, freedom: int | None = None, *, has_ratio: bool) -> dict[str, Any]:
    """Return the `interval_fields`, and the p-value for an effect of 0."""
    p = two_sided_p(estimate / error, freedom) if error else None
    return interval_fields(estimate, error, freedom, has_ratio=has_ratio) | {"p": p}
