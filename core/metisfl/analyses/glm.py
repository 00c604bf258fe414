"""Logistic, Poisson and linear regression, with the canonical links."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import ArrayLike

from metisfl.analyses import newton
from metisfl.analyses.built_in import MIN_SITES, Floats, named, symmetric, triangle
from metisfl.analyses.interface import AnalysisError, Arrays, Question, Rows
from metisfl.analyses.regression import Regression
from metisfl.api.analyses import Problem, ProblemReason, RegressionResult
from metisfl.spec.analyses import AnalysisSpec, Errors, Family
from metisfl.spec.table import TableSpec

_BLOCK_ROWS = 4096
"""Their terms fit into the processor's cache."""

_OVERDISPERSED = 1.5
"""Pearson's χ² for each degree of freedom. Standard errors are then a fifth too small."""

_LABELS = {
    Family.BINOMIAL: ("Logistic regression", "Odds ratio"),
    Family.POISSON: ("Poisson regression", "Rate ratio"),
    Family.GAUSSIAN: ("Linear regression", None),
}


@dataclass(frozen=True)
class _Prepared:
    design: Floats
    outcome: Floats
    offset: Floats
    exposure: float
    """Of all rows."""

    saturated: float
    """The log-likelihood of a Poisson model that fits every row exactly."""


class Glm(Regression):
    """The sums' `likelihood` is minus half the deviance. A linear model's outcome is centred and scaled, too.

    Robust errors take one more sum, at the same coefficients, which also has the outer products of the rows' scores.
    """

    has_intercept = True

    def __init__(self, spec: AnalysisSpec, table: TableSpec, masked: bool) -> None:
        super().__init__(spec, table, masked)
        self.family = Family(named(spec.family))
        self.has_events = self.family is not Family.GAUSSIAN
        self.both_outcomes = self.family is Family.BINOMIAL
        self.is_count = self.family is Family.POISSON
        self.is_robust = spec.errors is Errors.ROBUST

    def labels(self, totals: Arrays) -> dict[str, Any]:
        (method, ratio_name), is_binary = _LABELS[self.family], self.is_binary(totals)
        if self.is_count and is_binary and self.spec.exposure is None:
            ratio_name = "Risk ratio"
        return {
            "type": "Glm",
            "method": method + " with robust standard errors" * self.is_robust,
            "family": self.family.value,
            "outcome": self.spec.outcome,
            "errors": (self.spec.errors or Errors.MODEL).value,
            "ratio_name": ratio_name,
            **self.event_values(self.spec.outcome if is_binary else None),
        }

    def is_binary(self, totals: Arrays) -> bool:
        if self.both_outcomes or not self.declared[named(self.spec.outcome)].is_number:
            return True
        if "other_outcomes" not in totals and "saturated" in totals:
            # Sites of release 0.3.0 tell it only in this way: an outcome of 1 adds exactly -1, and a larger one less.
            return bool(totals["saturated"] == -totals["events"])
        return super().is_binary(totals)

    def outcome(self, rows: Rows) -> Floats:
        read = {Family.BINOMIAL: self.events, Family.POISSON: self.not_negative, Family.GAUSSIAN: self.values}
        return read[self.family](rows, named(self.spec.outcome))

    def summed(self, rows: Rows, question: Question) -> dict[str, Floats]:
        if self.family is Family.BINOMIAL:
            return {}
        centre, scale = question.checked("outcome", (2,)) if self.family is Family.GAUSSIAN else (0, 1)
        exposure = {} if self.spec.exposure is None else {self.spec.exposure: self._exposure(rows)}
        return {named(self.spec.outcome): (self.outcome(rows) - centre) / scale, **exposure}

    def describe(self, rows: Rows) -> dict[str, ArrayLike]:
        sums = super().describe(rows)
        if self.family is Family.POISSON:
            sums["rate"] = np.array([self.outcome(rows).sum(), self._exposure(rows).sum()])
        return sums

    def begin(self, totals: Arrays) -> dict[str, Any]:
        beta, rows, events = np.zeros(len(self.terms)), int(totals["rows"]), int(totals["events"])
        if self.family is Family.GAUSSIAN:
            return newton.start(beta)
        part, rest = totals["rate"] if self.family is Family.POISSON else (events, rows - events)
        beta[0] = math.log(part / rest)
        return newton.start(beta)

    def prepare(self, rows: Rows, design: Floats) -> _Prepared:
        outcome, saturated = self.outcome(rows), 0.0
        if self.family is Family.POISSON:
            values, counts = np.unique(outcome[outcome > 0], return_counts=True)
            saturated = float(counts @ (values * np.log(values) - values - [math.lgamma(y + 1) for y in values]))
        exposure = self._exposure(rows)
        return _Prepared(design, outcome, np.log(exposure), float(exposure.sum()), saturated)

    def derivatives(self, prepared: _Prepared, beta: Floats, question: Question) -> dict[str, ArrayLike]:
        outcome, wants_meat = prepared.outcome, self.is_robust and "final" in question
        if self.family is Family.GAUSSIAN:
            centre, scale = question.checked("outcome", (2,))
            outcome = (outcome - centre) / scale
        likelihood, pearson, score = 0.0, 0.0, np.zeros(len(beta))
        information, meat = np.zeros((2, len(beta), len(beta)))
        for start in range(0, len(outcome), _BLOCK_ROWS):
            block = slice(start, start + _BLOCK_ROWS)
            x = prepared.design[:, block]
            deviance, residuals, weights = self._at(beta @ x + prepared.offset[block], outcome[block])
            likelihood -= deviance / 2
            score += x @ residuals
            information += _gram(x * np.sqrt(weights))
            if wants_meat:
                meat += _gram(x * residuals)
            if self.family is Family.POISSON:
                pearson += float(residuals @ (residuals / np.maximum(weights, 1e-30)))
        sums: dict[str, ArrayLike] = {"likelihood": likelihood, "score": score, "information": triangle(information)}
        if self.family is Family.POISSON:
            sums |= {"pearson": pearson, "saturated": prepared.saturated}
            if MIN_SITES in question:
                sums["rate"] = np.array([outcome.sum(), prepared.exposure])
        return sums | {"meat": triangle(meat)} if wants_meat else sums

    def conclude(self, question: Question, totals: Arrays, fit: newton.Fit) -> Question | RegressionResult:
        if self.is_robust and "final" not in question:
            return question.replace(final=1)
        rows, deviance = int(totals["rows"]), max(-2 * float(totals["likelihood"]), 0.0)
        freedom, covariance = rows - int(fit.kept.sum()), fit.covariance
        if self.is_robust:
            covariance = covariance @ symmetric(totals["meat"]) @ covariance
        elif self.family is Family.GAUSSIAN:
            covariance = covariance * deviance / freedom
        centre, scale = map(float, question.get("outcome", (0.0, 1.0)))
        units, deviance = scale * self.units(question), deviance * scale**2
        beta = units @ fit.beta
        beta[0] += centre
        uses_t = self.family is Family.GAUSSIAN and not self.is_robust
        covariance = units @ covariance @ units.T
        terms, problems = self.fitted(question, totals, fit, beta, covariance, freedom if uses_t else None)
        # The review has found that neither a few rows nor a few sites make up these sums.
        event_sum, exposure_sum = totals["rate"].tolist() if "rate" in totals else (None, None)
        if event_sum and not self.shows_events(question, totals):
            message = "the model is complete, but has no sum of events: it would show those of a few rows or sites"
            event_sum, problems = None, [*problems, Problem(reason=ProblemReason.COUNTS_WITHHELD, message=message)]
        return self.result(
            totals,
            [*problems, *self._overdispersion(totals, freedom)],
            terms=terms,
            event_sum=event_sum,
            exposure_sum=exposure_sum if self.spec.exposure else None,
            deviance=deviance,
            log_likelihood=self._log_likelihood(totals, deviance),
            iterations=int(question["iteration"]),
        )

    def _at(self, eta: Floats, y: Floats) -> tuple[float, Floats, Floats]:
        """The deviance, and each row's residual and variance, at the linear predictor `eta`."""
        if self.family is Family.GAUSSIAN:
            residuals = y - eta
            return float(residuals @ residuals), residuals, np.ones(len(y))
        if self.family is Family.POISSON:
            mean = np.exp(eta)
            return 2 * float((y * (np.log(np.where(y > 0, y, 1)) - eta) - (y - mean)).sum()), y - mean, mean
        # In this form, probabilities near 0 and near 1 both keep their digits.
        sign = 2 * y - 1
        margin, odds = sign * eta, np.exp(-np.abs(eta))
        larger = 1 / (1 + odds)
        smaller = odds * larger
        deviance = 2 * float(np.log1p(odds).sum() - np.minimum(margin, 0).sum())
        return deviance, sign * np.where(margin > 0, smaller, larger), smaller * larger

    def _exposure(self, rows: Rows) -> Floats:
        if self.spec.exposure is None:
            return np.ones(self.used(rows).sum())
        exposure = self.values(rows, self.spec.exposure)
        if (exposure <= 0).any():
            raise AnalysisError(
                f"column '{self.spec.exposure}' has values that are not above 0; leave the cell empty to leave out a "
                "row without exposure"
            )
        return exposure

    def _log_likelihood(self, totals: Arrays, deviance: float) -> float | None:
        if self.family is not Family.GAUSSIAN:
            return float(totals.get("saturated", 0)) - deviance / 2
        rows = int(totals["rows"])
        return -rows / 2 * (math.log(2 * math.pi * deviance / rows) + 1) if deviance else None

    def _overdispersion(self, totals: Arrays, freedom: int) -> list[Problem]:
        dispersion = float(totals.get("pearson", 0)) / freedom
        if self.is_robust or dispersion <= _OVERDISPERSED:
            return []
        message = (
            f"the counts vary {dispersion:.1f} times as much as a Poisson model expects, so the intervals are too "
            "narrow; set errors to Robust"
        )
        return [Problem(reason=ProblemReason.OVERDISPERSION, message=message)]


def _gram(x: Floats) -> Floats:
    return x @ x.T
