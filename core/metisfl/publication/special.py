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
            return {"terms": _rounded_terms(exact, public)}
        case Term():
            has_counts = bool(exact.rows or exact.reference_rows)
            return _interval_fields(exact) | {"counts_rounded": has_counts or None}
        case Heterogeneity():
            return _interval_fields(exact)
        case Cell() | ColumnStatistics():
            return _moment_fields(exact) | {"rounded": True}
        case Curve():
            return _curve_fields(exact, public)
        case SurvivalAt():
            return _survival_range(exact) | {"at_risk_rounded": exact.at_risk_before is not None}
        case Problem():
            return {"message": _rounded_message(exact.message)}
    return {}


def _rounded_terms(exact: RegressionResult, public: RegressionResult) -> list[Term]:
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


def _interval_fields(exact: Term | Heterogeneity) -> dict[str, Any]:
    """Round an estimate and its interval. A narrow one keeps more digits, as it would be 1.00 (1.00 to 1.00)."""
    fields: dict[str, Any] = {}
    for names in (("estimate", "lower", "upper"), ("ratio", "ratio_lower", "ratio_upper")):
        value, lower, upper = (getattr(exact, name) for name in names)
        if None not in (value, lower, upper):
            fields |= {name: digits.estimate(getattr(exact, name), (upper - lower) / 4) for name in names}
    return fields


def _moment_fields(exact: Cell | ColumnStatistics) -> dict[str, Any]:
    """Round the mean finely enough for its deviation, or remove both if the team's result has already rounded them."""
    if exact.rounded:
        # The team's values are already rounded so coarsely that their digits are not true. A cell has their ranges
        # instead.
        return {"mean": None, "deviation": None}
    if exact.mean is None or exact.deviation is None:
        return {}
    return {"mean": digits.estimate(exact.mean, exact.deviation / 10)}


def _curve_fields(exact: Curve, public: Curve) -> dict[str, Any]:
    """Return a curve's number of events, from rounded counts if the exact one is withheld, and its rounded points."""
    events = exact.rounded_events if public.events is None else public.events
    return {"events": events, "rounded_points": list(map(_rounded_point, exact.rounded_points))}


def _rounded_point(point: CurvePoint) -> CurvePoint:
    """Round a point of a survival curve to four decimals.

    Rounding to two would add to the error that the caption states.
    """
    fields = point.model_dump(include={"survival", "lower", "upper"}, exclude_none=True)
    return point.model_copy(update={name: digits.decimals(value, 4) for name, value in fields.items()})


def _survival_range(exact: SurvivalAt) -> dict[str, Any]:
    """Return the range of a withheld survival, rounded outwards to two decimals."""
    if exact.survival_least is None or exact.survival_most is None:
        return {}
    least, most = outwards(exact.survival_least, exact.survival_most, 2)
    return {"survival_least": least, "survival_most": most}


def _rounded_message(message: str) -> str:
    """Round the count of rows in the one message that has one. The others count only sites and terms."""
    match = re.fullmatch(r"left out ([\d,]+)( .*)", message, re.DOTALL)
    if match is None:
        return message
    count = int(match[1].replace(",", ""))
    return f"left out about {rounded_count(count):,}{match[2]}"
