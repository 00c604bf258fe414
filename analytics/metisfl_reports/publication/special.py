"""Rounds the fields of a publication whose precision depends on other fields, and not only on their kind."""

import math
from typing import Any

from pydantic import BaseModel

from metisfl.api.analyses import Cell, Curve, CurvePoint, Heterogeneity, Interval, RegressionResult, SurvivalAt, Term
from metisfl.api.statistics import ColumnStatistics
from metisfl_analyses.built_in import outwards
from metisfl_reports.publication import digits

_PREDICTION_ERROR = 1e-3
"""About how far rounding one coefficient may move the linear predictor."""


def special_fields(exact: BaseModel, public: Any) -> dict[str, Any]:
    """Return the fields to replace in `public`, which is `exact` with each number rounded by its kind."""
    match exact:
        case RegressionResult():
            return {"terms": _rounded_terms(exact, public)}
        case Term() | Heterogeneity() | Interval():
            return _interval_fields(exact)
        case Cell():
            return _moment_fields(exact)
        case ColumnStatistics():
            return _moment_fields(exact) | {"rounded": True}
        case Curve():
            return {"rounded_points": list(map(_rounded_point, exact.rounded_points))}
        case CurvePoint():
            return _survival_fields(exact)
        case SurvivalAt():
            return _survival_fields(exact) | _survival_range(exact)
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
            unit = term.standard_error * min(tolerance, 1)
            terms[index] = terms[index].model_copy(update=_interval_fields(term, unit))
    return terms


def _interval_fields(exact: Term | Heterogeneity | Interval, unit: float = 0) -> dict[str, Any]:
    """Round an estimate and its ratio, each with its interval. The estimate's last place is not above `unit`."""
    fields: dict[str, Any] = {}
    for names, its_unit in ((("estimate", "lower", "upper"), unit), (("ratio", "ratio_lower", "ratio_upper"), 0)):
        value, lower, upper = (getattr(exact, name, None) for name in names)
        if value is not None and lower is not None and upper is not None:
            fields |= zip(names, digits.interval(value, lower, upper, its_unit), strict=True)
    return fields


def _survival_fields(exact: CurvePoint | SurvivalAt) -> dict[str, Any]:
    """Round a survival and its limits to the same decimals."""
    fields = exact.model_dump(include={"survival", "lower", "upper"}, exclude_none=True)
    places = max(map(digits.probability_places, fields.values()), default=0)
    return {name: digits.decimals(value, places) for name, value in fields.items()}


def _moment_fields(exact: Cell | ColumnStatistics) -> dict[str, Any]:
    """Round the mean finely enough for its deviation, or remove both if the team's result has already rounded them."""
    if exact.rounded:
        # The team's values are already rounded so coarsely that their digits are not true. A cell has their ranges
        # instead.
        return {"mean": None, "deviation": None}
    if exact.mean is None or exact.deviation is None:
        return {}
    return {"mean": digits.estimate(exact.mean, exact.deviation / 10)}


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
