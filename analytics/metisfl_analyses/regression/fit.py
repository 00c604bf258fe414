"""Fits a model by Newton's method: computes a site's sums, and the controller's step.

It applies no disclosure thresholds.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from numpy.typing import ArrayLike

from metisfl.extensions.analysis import Arrays, Question, Rows
from metisfl_analyses.built_in import Floats
from metisfl_analyses.regression import diagnostics, firth, newton
from metisfl_analyses.regression.coding import ABSENT, RARE, Coding
from metisfl_analyses.regression.description import Description
from metisfl_analyses.regression.model import RegressionModel
from metisfl_analyses.regression.stages import (
    Fitting,
    TermScaling,
)

_LARGEST_SUM = 1e60

_ROWS_PER_OWN_TERM = 3
"""The fewest rows for each term with which a site fits its own model.

With fewer, its standard errors are too uncertain to weight its estimates.
"""


@dataclass(frozen=True)
class OwnFit:
    """A model that is fitted to the rows of one site."""

    values: Floats
    """The estimates and standard errors without the intercept, with the shape (2, terms) and NaN for none."""

    squares: float = 0.0
    freedom: int = 0
    """The sum of the squared residuals and their degrees of freedom, for a linear model with model-based errors."""


class Fitter:
    def __init__(self, model: RegressionModel) -> None:
        self.model = model
        self.description = Description(model)

    def start(self, totals: Arrays) -> dict[str, Any]:
        """The arrays of the first question of the fit, from the total of the description."""
        return self.description.scaling(totals) | self.description.outcome_scaling(totals) | self.model.begin(totals)

    def contribute(self, rows: Rows, stage: Fitting) -> dict[str, ArrayLike]:
        """Return a site's sums at the question's coefficients."""
        with np.errstate(all="ignore"):
            sums = self.model.derivatives(self._prepared(rows, stage.scaling), stage)
        # On an overflow, answer with zeros and a flag instead of failing. If the site dropped out, the difference of
        # two totals would reveal its sums.
        overflow = not all((np.abs(array) < _LARGEST_SUM).all() for array in sums.values())
        if overflow:
            sums = {name: np.zeros_like(array) for name, array in sums.items()}
        if stage.is_final and (persons := self.model.persons(rows)) is not None:
            sums |= diagnostics.cluster_sizes(self.model, rows, persons, np.ones(len(persons)))
        return self.description.counts(rows) | self.model.repeated_counts(rows) | sums | {"overflow": int(overflow)}

    def advance(self, stage: Fitting, totals: Arrays) -> Question | newton.Fit | None:
        """Take one step of Newton's method, and return the next question, the fit, or None if it does not converge.

        After convergence, one `final` question follows if robust errors or diagnostics need more sums.
        """
        floor = 0.0
        if self.model.is_stratified:
            floor = 1e-3 * float(totals["events" if self.model.has_events else "rows"])
        dropped = np.pad(stage.coding.dropped, (self.model.hidden_coefficients, 0))
        progress = newton.advance(stage.question, totals, self._units(stage), dropped, floor)
        if isinstance(progress, newton.Fit) and not stage.is_final:
            final_stage = replace(stage, is_final=True)
            if self.model.wants_meat(final_stage) or self.model.has_diagnostics(final_stage):
                return stage.question.replace(final=1)
        return progress

    def alone(self, rows: Rows, coding: Coding) -> OwnFit:
        """Fit the model to one site's rows.

        No threshold on events applies. It would choose the sites by their outcomes, and bias their comparison.
        For the same reason, Firth's estimate replaces an infinite one.
        """
        estimates_and_errors = np.full((2, len(coding.terms)), np.nan)
        slopes = slice(self.model.has_intercept, None)
        rows = replace(rows, cache={})
        totals = _as_totals(self.description.counts(rows) | self.description.describe(rows))
        size = totals.get("persons", totals["rows"])
        if size < _ROWS_PER_OWN_TERM * (~coding.dropped).sum() or not self.model.can_begin(totals):
            return OwnFit(estimates_and_errors[:, slopes])

        question = first_question = Question(**self.start(totals), **self._own_coding(coding, totals).arrays)
        while True:
            stage = self.model.stage(question)
            assert isinstance(stage, Fitting)
            stage = replace(stage, is_alone=True)
            totals = _as_totals(self.contribute(rows, stage))
            progress = self.advance(stage, totals)
            if not isinstance(progress, Question):
                break
            question = progress
        if progress is None:  # The fit has not converged.
            return OwnFit(estimates_and_errors[:, slopes])

        fit = progress
        estimates = self.model.estimates(stage, totals, fit)
        unknown, _ = diagnostics.collinear(self.model, stage, estimates, is_alone=True)
        known = ~(unknown | fit.unbounded | coding.hidden)
        estimates_and_errors[:, known] = estimates.beta[known], estimates.errors[known]

        infinite = fit.unbounded & ~(unknown | coding.hidden)
        if infinite.any() and self.model.is_small_enough_to_diagnose:
            penalised = self._penalised(rows, replace(stage, beta=first_question["beta"]), fit)
            estimates_and_errors[:, infinite] = penalised[:, infinite]
        if estimates.freedom is None:
            return OwnFit(estimates_and_errors[:, slopes])
        return OwnFit(estimates_and_errors[:, slopes], estimates.fields["deviance"], estimates.freedom)

    def _penalised(self, rows: Rows, start: Fitting, fit: newton.Fit) -> Floats:
        """Return a site's own estimates and standard errors by Firth's method, with the shape (2, terms).

        The errors are always model-based, because robust errors are 0 in a group without events.
        """
        if rows.weights is not None:  # The information must not count a row several times.
            weights = self.model.reader.weights(rows)
            rows = replace(rows, weights=rows.weights * weights.sum() / (weights @ weights), cache={})

        def sums_at(beta: Floats) -> Arrays:
            return _as_totals(self.contribute(rows, replace(start, beta=beta, is_final=False)))

        units = self._units(start)
        solution = firth.fit(sums_at, start.beta, fit.kept)
        if solution is None:
            return np.full((2, len(units)), np.nan)
        beta, covariance = solution
        return np.array([units @ beta, np.sqrt((units @ covariance @ units.T).diagonal())])

    def _units(self, stage: Fitting) -> Floats:
        """Return the matrix `RegressionModel.units`, with leading columns of zeros for the hidden coefficients."""
        return np.pad(self.model.units(stage), ((0, 0), (self.model.hidden_coefficients, 0)))

    def _own_coding(self, coding: Coding, totals: Arrays) -> Coding:
        """Return a site's own coding. It keeps the references of all sites, but the site may lack a rare value."""
        states = dict(coding.states)
        for column, counts in self.description.counts_of_levels(totals):
            if column.name in states:
                is_absent = (states[column.name] == RARE) & (counts == 0)
                states[column.name] = np.where(is_absent, ABSENT, states[column.name])
        return Coding(self.model.design, states, has_intercept=self.model.has_intercept)

    def _prepared(self, rows: Rows, scaling: TermScaling) -> Any:
        """Return the result of `RegressionModel.prepare` for these rows. It is cached until the scaling changes."""
        key = [scaling.centre.tolist(), scaling.scale.tolist()]
        if rows.cache.get("scaling") != key:
            rows.cache.update(prepared=self.model.prepare(rows, self.model.scaled_design(rows, scaling)), scaling=key)
        return rows.cache["prepared"]


def parameters(totals: Arrays, fit: newton.Fit, model: RegressionModel) -> int:
    """The number of estimated coefficients, with the sites' intercepts."""
    intercepts = int(totals.get("strata", 0)) if model.is_stratified else 0
    return int(fit.kept.sum()) + intercepts


def _as_totals(answer: Mapping[str, ArrayLike]) -> Arrays:
    """Convert one site's answer to arrays, so that it can be used as a total."""
    return {name: np.asarray(array) for name, array in answer.items()}
