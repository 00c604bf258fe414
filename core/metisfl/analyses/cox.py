"""Cox regression, stratified by site, with Efron's method for ties.

Each site is a stratum with its own baseline hazard, so it computes its partial likelihood alone and sends no times.
Without strata, sites would send sums for each time of an event, from which single patients' values can be read.
"""

from __future__ import annotations

from typing import Any

import numpy as np
from numpy.typing import ArrayLike

from metisfl.analyses import newton
from metisfl.analyses.built_in import Floats, named, triangle
from metisfl.analyses.interface import Arrays, Question, Rows
from metisfl.analyses.regression import Regression
from metisfl.api.analyses import RegressionResult


class _Stratum:
    """A site's rows from the latest time to the earliest. At equal times, censored rows come first: they are still at
    risk. So the rows at risk of an event are those up to the last event that is tied with it."""

    def __init__(self, design: Floats, time: Floats, event: Floats) -> None:
        order = np.lexsort((event, -time))
        self.x = design.take(order, axis=1)
        if len(order):  # This changes no sum, and avoids differences of large numbers.
            self.x -= self.x.mean(axis=1, keepdims=True)
        self.events = np.flatnonzero(event[order])
        _, self.starts, self.tie, sizes = np.unique(
            -time[order][self.events], return_index=True, return_inverse=True, return_counts=True
        )
        self.ends = self.events[self.starts + sizes - 1]
        self.fractions = (np.arange(len(self.events)) - self.starts[self.tie]) / sizes[self.tie]

    def at_risk(self, values: Floats) -> Floats:
        """For each event, the sum over the rows at risk, less Efron's fraction of the sum over the tied events."""
        tied = np.add.reduceat(values[self.events], self.starts)
        return np.asarray(values.cumsum()[self.ends][self.tie] - self.fractions * tied[self.tie])

    def derivatives(self, beta: Floats) -> tuple[float, Floats, Floats]:
        if not len(self.events):
            return 0.0, np.zeros(len(beta)), np.zeros((len(beta), len(beta)))
        eta = beta @ self.x
        eta -= eta.max()
        hazards = np.exp(eta)
        risk = self.at_risk(hazards)
        means = np.array([self.at_risk(hazards * line) / risk for line in self.x])
        # With each row's expected number of events as its weight, no matrix is needed for each time.
        expected = np.zeros(len(eta))
        expected[self.ends] = np.add.reduceat(1 / risk, self.starts)
        expected = expected[::-1].cumsum()[::-1]
        expected[self.events] -= np.add.reduceat(self.fractions / risk, self.starts)[self.tie]
        expected *= hazards
        residuals = -expected
        residuals[self.events] += 1
        weighted = self.x * np.sqrt(expected)
        likelihood = float((eta[self.events] - np.log(risk)).sum())
        return likelihood, self.x @ residuals, weighted @ weighted.T - means @ means.T


class Cox(Regression):
    has_intercept = False

    def labels(self, totals: Arrays) -> dict[str, Any]:
        method = "Cox regression, stratified by site"
        return {"type": "Cox", "method": method, "outcome": self.spec.event, "ratio_name": "Hazard ratio"}

    def outcome(self, rows: Rows) -> Floats:
        return self.events(rows, named(self.spec.event))

    def begin(self, totals: Arrays) -> dict[str, Any]:
        return newton.start(np.zeros(len(self.terms)))

    def prepare(self, rows: Rows, design: Floats) -> _Stratum:
        return _Stratum(design, self.not_negative(rows, named(self.spec.time)), self.outcome(rows))

    def derivatives(self, prepared: _Stratum, beta: Floats, question: Question) -> dict[str, ArrayLike]:
        likelihood, score, information = prepared.derivatives(beta)
        return {"likelihood": likelihood, "score": score, "information": triangle(information)}

    def conclude(self, question: Question, totals: Arrays, fit: newton.Fit) -> RegressionResult:
        units = self.units(question)
        terms, problems = self.fitted(question, totals, fit, units @ fit.beta, units @ fit.covariance @ units.T)
        return self.result(
            totals,
            problems,
            terms=terms,
            log_likelihood=float(totals["likelihood"]),
            iterations=int(question["iteration"]),
        )
