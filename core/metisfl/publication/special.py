"""Rounds the fields of a publication whose precision depends on other fields, and not only on their kind."""

from __future__ import annotations

import math
import re
from typing import Any

from pydantic import BaseModel

from metisfl.analyses.built_in import outwards
from metisfl.api.analyses import Cell, Curve, CurvePoint, Heterogeneity, Problem, RegressionResult, SurvivalAt, Term
from metisfl.api.statistics import ColumnStatistics
from metisfl.disclosure.counts import rounded_count
from metisfl.publication import digits

_PREDICTION_ERROR = 1e-3
"""About how far rounding one coefficient may move the linear predictor."""


def special_fields(exact: BaseModel, public: Any) -> dict[str, Any]:
    """Return the fields to replace in `public`, which is `exact` with each number rounded by its kind."""
    match exact:
        case RegressionResult():
            return {"terms": _terms(exact, public)}
        case Term():
            has_counts = bool(exact.rows or exact.reference_rows)
            return _intervals(exact) | {"counts_rounded": has_counts or None}
        case Heterogeneity():
            return _intervals(exact)
        case Cell() | ColumnStatistics():
            return _moments(exact) | {"rounded": True}
        case Curve():
            return _curve(exact, public)
        case SurvivalAt():
            return _survival_range(exact) | {"at_risk_rounded": exact.at_risk_before is not None}
        case Problem():
            return {"message": _message(exact.message)}
    return {}


def _terms(exact: RegressionResult, public: RegressionResult) -> list[Term]:
    """Return the terms with each coefficient rounded to as many digits as predictions need.

    The rounding error of a coefficient is multiplied by the values of its column, which the result does not have. But
    a column's mean is at most about the intercept's standard error divided by that of the column's coefficient.
    """
    tolerance = _PREDICTION_ERROR
    first = exact.terms[0] if exact.terms else None
    if first and first.name == "Intercept" and first.standard_error:
        tolerance /= first.standard_error
        if exact.family == "Gaussian" and exact.deviance and exact.rows:
            tolerance *= math.sqrt(exact.deviance / exact.rows)  # This predictor has the unit of the outcome.
    terms = list(public.terms)
    for index, term in enumerate(exact.terms):
        if term.estimate is not None and term.standard_error:
            estimate = digits.estimate(term.estimate, term.standard_error * min(tolerance, 1))
            terms[index] = terms[index].model_copy(update={"estimate": estimate})
    return terms


def _intervals(exact: Term | Heterogeneity) -> dict[str, Any]:
    """Round an estimate and its interval. A narrow one keeps more digits, as it would be 1.00 (1.00 to 1.00)."""
    fields: dict[str, Any] = {}
    for names in (("estimate", "lower", "upper"), ("ratio", "ratio_lower", "ratio_upper")):
        value, lower, upper = (getattr(exact, name) for name in names)
        if None not in (value, lower, upper):
            fields |= {name: digits.estimate(getattr(exact, name), (upper - lower) / 4) for name in names}
    return fields


def _moments(exact: Cell | ColumnStatistics) -> dict[str, Any]:
    if exact.rounded:
        # The team's values are already rounded so coarsely that their digits are not true. A cell has their ranges
        # instead.
        return {"mean": None, "deviation": None}
    if exact.mean is None or exact.deviation is None:
        return {}
    return {"mean": digits.estimate(exact.mean, exact.deviation / 10)}


def _curve(exact: Curve, public: Curve) -> dict[str, Any]:
    events = exact.rounded_events if public.events is None else public.events
    return {"events": events, "rounded_points": list(map(_drawn, exact.rounded_points))}


def _drawn(point: CurvePoint) -> CurvePoint:
    """Round a point of a survival curve to four decimals.

    Rounding to two would add to the error that the caption states.
    """
    fields = point.model_dump(include={"survival", "lower", "upper"}, exclude_none=True)
    return point.model_copy(update={name: digits.decimals(value, 4) for name, value in fields.items()})


def _survival_range(exact: SurvivalAt) -> dict[str, Any]:
    if exact.survival_least is None or exact.survival_most is None:
        return {}
    least, most = outwards(exact.survival_least, exact.survival_most, 2)
    return {"survival_least": least, "survival_most": most}


def _message(message: str) -> str:
    """Round the count of rows in the one message that has one. The others count only sites and terms."""
    found = re.fullmatch(r"left out ([\d,]+)( .*)", message, re.DOTALL)
    if found is None:
        return message
    return f"left out about {rounded_count(int(found[1].replace(',', ''))):,}{found[2]}"
