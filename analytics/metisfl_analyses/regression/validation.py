"""Tests a logistic model with given coefficients on rows to which it was not fitted.

The analysis begins as a regression does, so the same rules decide whether its rows may be used. In place of the fit, it
sums the model's `performance`, and fits the calibration intercept and slope.
"""

import math
from collections.abc import Mapping
from typing import Any

import numpy as np
from numpy.typing import ArrayLike

from metisfl.api.analyses import AnalysisResult, Interval, RegressionResult
from metisfl.extensions.analysis import AnalysisError, Arrays, Question, Rows
from metisfl.spec.analyses import AnalysisSpec
from metisfl.spec.table import TableSpec
from metisfl_analyses.built_in import COUNTS_CELLS, MIN_SITES, Floats, listed, triangle
from metisfl_analyses.regression import deciles, newton, performance
from metisfl_analyses.regression.analysis import Regression
from metisfl_analyses.regression.intervals import interval_fields
from metisfl_analyses.regression.stages import Fitting

_COEFFICIENTS = "coefficients"
_CALIBRATING = "calibrating"

# Two models of the outcome are fitted at once. The first has an intercept, with the log-odds as an offset. The second
# has another intercept, and a slope for the log-odds.
_INTERCEPT, _, _SLOPE = range(3)
_PARAMETERS = 3

_LARGEST_LOG_ODDS = 1e6


class Validation(Regression):
    def __init__(self, spec: AnalysisSpec, table: TableSpec, masked: bool) -> None:
        """Raises AnalysisError if the spec's coefficients are not those of its terms."""
        super().__init__(spec, table, masked)
        assert spec.validation is not None
        self._source = spec.validation.from_
        self._declared_coefficients = None
        if spec.validation.coefficients is not None:
            given = {name: float(text) for name, text in spec.validation.coefficients.items()}
            self._declared_coefficients = self._in_order(given, "validation.coefficients")

    def first_after(self, results: Mapping[str, AnalysisResult]) -> Question:
        """Return the first question. Raises AnalysisError if the model that is validated lacks an estimate."""
        if self._source is None:
            return self.first()
        model = results.get(self._source)
        terms = model.terms if isinstance(model, RegressionResult) else []
        estimates = {term.name: term.estimate for term in terms if term.estimate is not None}
        return Question(**{_COEFFICIENTS: self._in_order(estimates, f"the result of '{self._source}'")})

    def contribute(self, rows: Rows, question: Question) -> Mapping[str, ArrayLike]:
        if _CALIBRATING not in question:
            return super().contribute(rows, question)
        outcome = self.model.outcome(rows)
        log_odds = self._log_odds(rows, question)
        sums = _calibration_derivatives(outcome, log_odds, question.checked("beta", (_PARAMETERS,), -1e20, 1e20))
        return self._description.counts(rows) | performance.contribute(self, outcome, log_odds, question) | sums

    def step(self, question: Question, totals: Arrays) -> Question | RegressionResult:
        if _CALIBRATING in question:
            progress = self._calibrate(question, totals)
        else:
            progress = super().step(question, totals)
            if isinstance(progress, Question) and isinstance(self.stage(progress), Fitting):
                kept = {name: question[name] for name in (_COEFFICIENTS, MIN_SITES, COUNTS_CELLS) if name in question}
                return Question(**kept, **newton.start(np.zeros(_PARAMETERS)), **{_CALIBRATING: 1})
        if isinstance(progress, Question):
            return progress
        source = f"the logistic regression {self._source}" if self._source else "a given logistic regression"
        return progress.model_copy(update={"method": f"Validation of {source}"})

    def _calibrate(self, question: Question, totals: Arrays) -> Question | RegressionResult:
        """Return the next question, or the result. The search for the deciles shares its queries with the fit."""
        search = deciles.next_question(question, totals)
        fit = newton.advance(search or question, totals, np.eye(_PARAMETERS), np.zeros(_PARAMETERS, np.bool_))
        if isinstance(fit, Question):
            return fit
        if search is not None:
            return search
        measures, problems = performance.shown(totals, self.table.min_count, on_training_rows=False)
        if measures is not None:
            fields = {"calibration_intercept": _interval(fit, _INTERCEPT), "calibration_slope": _interval(fit, _SLOPE)}
            measures = measures.model_copy(update=fields)
        return self._results.result(totals, problems, performance=measures)

    def _log_odds(self, rows: Rows, question: Question) -> Floats:
        """Return the model's prediction for each used row. The controller cannot replace coefficients of the spec."""
        coefficients = self._declared_coefficients
        if coefficients is None:
            coefficients = question.checked(_COEFFICIENTS, (len(self.model.terms),))
        log_odds = np.full(self.used(rows).sum(), float(coefficients[0]))
        lines = self.model.design.lines(lambda name: self.values(rows, name))
        for coefficient, line in zip(coefficients[1:], lines, strict=True):
            log_odds += coefficient * line
        return log_odds.clip(-_LARGEST_LOG_ODDS, _LARGEST_LOG_ODDS)

    def _in_order(self, coefficients: Mapping[str, float], source: str) -> Floats:
        """Return the coefficients in the order of the terms. Raises AnalysisError unless each term has exactly one."""
        names = [term.name for term in self.model.terms]
        if missing := [name for name in names if name not in coefficients]:
            raise AnalysisError(
                f"{source} has no coefficient for {listed(missing)}; a validation needs one for each term, and "
                "categories with the same values and the same first value as in the model"
            )
        if unused := [name for name in coefficients if name not in names]:
            raise AnalysisError(f"{source} has {listed(unused)}, but the terms are {listed(names)}")
        return np.array([coefficients[name] for name in names])


def validating_entry(name: str, result: RegressionResult) -> dict[str, Any] | None:
    """Return the entry of `spec.analyses` that validates a model in another study.

    Returns None unless the model was fitted with `performance`, and has all its estimates.
    """
    if result.performance is None or not result.terms or any(term.estimate is None for term in result.terms):
        return None
    return {
        "name": name,
        "type": result.type,
        "family": result.family,
        "outcome": result.outcome,
        "terms": list(dict.fromkeys(term.entry or term.column for term in result.terms[1:])),
        "validation": {"coefficients": {term.name: f"{term.estimate:.9g}" for term in result.terms}},
    }


def _calibration_derivatives(outcome: Floats, log_odds: Floats, beta: Floats) -> dict[str, ArrayLike]:
    """Return a site's sums for `newton`, which are added over both models of the calibration."""
    ones = np.ones(len(outcome))
    zeros = np.zeros(len(outcome))
    likelihood = 0.0
    score = np.zeros(_PARAMETERS)
    information = np.zeros((_PARAMETERS, _PARAMETERS))
    for design, offset in ((np.array([ones, zeros, zeros]), log_odds), (np.array([zeros, ones, log_odds]), zeros)):
        eta = beta @ design + offset
        risks = performance.risks_of(eta)
        likelihood += float(outcome @ eta - np.logaddexp(0, eta).sum())
        score += design @ (outcome - risks)
        information += (design * risks * (1 - risks)) @ design.T
    return {"likelihood": likelihood, "score": score, "information": triangle(information), "overflow": 0}


def _interval(fit: newton.Fit | None, index: int) -> Interval | None:
    if fit is None or not fit.kept[index] or fit.unbounded[index]:
        return None
    return Interval(**interval_fields(float(fit.beta[index]), math.sqrt(fit.covariance[index, index])))
