"""Rounds coefficients and tests. All that depends on them is computed again, so it cannot give their digits back."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

from metisfl.analyses.built_in import round_step, rounded, significant
from metisfl.analyses.distributions import chi_square_p, critical_value, two_sided_p
from metisfl.api.analyses import (
    HazardsTest,
    Heterogeneity,
    LogRankTest,
    Term,
)

_LEVEL = 0.05
_FREEDOMS = (*range(5, 50, 5), 50, 60, 80, 100, 150, 200, 500, None)
"""The exact degrees of freedom of a t distribution would give the number of rows."""


def step_for(error: float) -> float:
    """1, 2 or 5 times a power of ten: at least a quarter of the standard error, and less than five eighths of it."""
    return round_step(error / 4)


def of_term(exact: Term, public: Term) -> dict[str, Any]:
    fields: dict[str, Any] = {"counts_rounded": True} if public.rows or public.reference_rows else {}
    return fields | _coefficient(exact, public.standard_error)


def of_heterogeneity(exact: Heterogeneity, public: Heterogeneity) -> dict[str, Any]:
    freedom = exact.sites - 1
    q, p = _test(exact.q, freedom)
    return _coefficient(exact, public.standard_error) | {
        "q": q,
        "p": p,
        "i_squared": round(100 * (1 - freedom / max(q, freedom))),
        "fixed_estimate": rounded(exact.fixed_estimate, step_for(public.fixed_standard_error)),
    }


def of_test(exact: HazardsTest | LogRankTest, _: object) -> dict[str, Any]:
    if isinstance(exact, HazardsTest) and exact.rounded:
        return {"p": exact.p}
    statistic, p = _test(exact.chi_square, exact.degrees_of_freedom)
    return {"chi_square": statistic, "p": p}


def _coefficient(exact: Term | Heterogeneity, error: float | None) -> dict[str, Any]:
    """`error`: the rounded one."""
    if exact.estimate is None or exact.lower is None or exact.upper is None:
        return {}
    if not error or not exact.standard_error:
        return {"estimate": significant(exact.estimate)}
    factor = (exact.upper - exact.estimate) / exact.standard_error
    freedom = min(_FREEDOMS, key=lambda each: abs(critical_value(each) - factor))
    step, reach = step_for(error), critical_value(freedom) * error
    has_effect = exact.lower > 0 or exact.upper < 0
    size = _rounded_size(abs(exact.estimate), step, reach, has_effect=has_effect)
    estimate = math.copysign(size, exact.estimate) + 0.0
    fields = {"p": _p(two_sided_p(estimate / error, freedom))}
    for name, ratio, value in (
        ("estimate", "ratio", estimate),
        ("lower", "ratio_lower", estimate - reach),
        ("upper", "ratio_upper", estimate + reach),
    ):
        fields[name] = _shortened(value, step, no_effect=0)
        if getattr(exact, ratio) is not None and abs(value) < 700:
            fields[ratio] = _shortened(math.exp(value), math.exp(value) * min(step, 0.1), no_effect=1)
    return fields


def _rounded_size(size: float, step: float, reach: float, *, has_effect: bool) -> float:
    """The size of a coefficient, on the same side of `reach`, beyond which its interval excludes no effect.

    If the multiple nearest to `reach` is on the wrong side, the next one would make a borderline result look clear. So
    all sizes within half a step of `reach` get the middle of that range. No multiple stands for a narrower range.
    """
    side = 1 if has_effect else -1
    if (rounded(reach, step) > reach) != has_effect and side * (size - reach) < step / 2:
        return _shortened(reach + side * step / 4, step, no_effect=0)
    return _rounded_alike(size, step, lambda each: each > reach, is_significant=has_effect)


def _test(statistic: float, freedom: int) -> tuple[float, float]:
    """The χ² statistic with two digits, and its p-value."""

    def rejects(value: float) -> bool:
        return chi_square_p(value, freedom) < _LEVEL

    step = float(f"1e{math.floor(math.log10(max(statistic, 0.1))) - 1}")
    statistic = _rounded_alike(statistic, step, rejects, is_significant=rejects(statistic))
    return statistic, _p(chi_square_p(statistic, freedom))


def _rounded_alike(size: float, step: float, rejects: Callable[[float], bool], *, is_significant: bool) -> float:
    """The nearest multiple of the step that leads to the same conclusion as the exact number."""
    size = rounded(size, step)
    while rejects(size) != is_significant:
        size = rounded(size + step if is_significant else size - step, step)
    return size


def _p(p: float) -> float:
    """Two digits, on the same side of the usual level."""
    return min(significant(p), _LEVEL - 0.001) if p < _LEVEL else significant(p)


def _shortened(value: float, step: float, no_effect: float) -> float:
    """With one more digit than the step has, unless the value would then mean no effect."""
    short = round(value, 1 - math.floor(math.log10(step)))
    return value if short == no_effect else short
