"""Logistic, Poisson and linear regression, with the canonical links."""

import math
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.api.analyses import Problem, ProblemReason
from metisfl.extensions.analysis import AnalysisError, Arrays, Rows
from metisfl.spec.analyses import Errors, Family, Sites
from metisfl_analyses.built_in import (
    Floats,
    RowReader,
    listed,
    named,
    symmetric,
    triangle,
)
from metisfl_analyses.regression import diagnostics, newton, site_effects
from metisfl_analyses.regression.fit import parameters
from metisfl_analyses.regression.model import Estimates, RegressionModel, meat_of
from metisfl_analyses.regression.stages import (
    Fitting,
    TermScaling,
)

_BLOCK_ROWS = 4096
"""The number of rows that are processed at once, so that their terms fit into the processor's cache."""

_OVERDISPERSED = 1.5
"""The value of Pearson's χ² per degree of freedom above which counts are overdispersed.

Standard errors are then a fifth too small.
"""

_ROWS_PER_SITE = 20
"""The average number of rows per site below which a logistic model with site intercepts reports a problem.

With n rows at each site, the intercepts inflate its coefficients by about 1 / n.
"""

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
    """The total exposure of all rows."""

    saturated: float
    """The log-likelihood of a Poisson model that fits every row exactly."""

    weights: Floats
    persons: NDArray[np.intp] | None
    informs: bool


class Glm(RegressionModel):
    """A generalised linear model.

    The sums' `likelihood` is minus half the deviance. A linear model's outcome is centred and scaled, too.

    Robust errors take one more sum, at the same coefficients, which also has the outer products of the rows' scores.
    With site intercepts, a site solves for its own in each step, and sends the sums of the profile likelihood.
    """

    def __init__(self, reader: RowReader) -> None:
        super().__init__(reader)
        self.family = Family(named(self.spec.family))
        self.has_events = self.family is not Family.GAUSSIAN
        self.both_outcomes = self.family is Family.BINOMIAL
        self.is_count = self.family is Family.POISSON
        self.is_robust = self.errors is not Errors.MODEL
        self.is_stratified = self.spec.sites is Sites.INTERCEPTS
        self.has_intercept = not self.is_stratified

    def has_diagnostics(self, stage: Fitting) -> bool:
        """Return whether an answer has the sums for the comparison with site intercepts."""
        return self.has_intercept and super().has_diagnostics(stage)

    def labels(self, totals: Arrays) -> dict[str, Any]:
        """Return the fields of the result that name the model, its outcome and the kind of its ratios."""
        (method, ratio_name) = _LABELS[self.family]
        is_binary = self.is_binary(totals)
        if self.is_count and is_binary and self.spec.exposure is None:
            ratio_name = "Risk ratio"
        if self.is_stratified:
            method += " adjusted for site"
        return {
            "type": "Glm",
            **self.method_fields(method),
            "family": self.family.value,
            "outcome": self.spec.outcome,
            "ratio_name": ratio_name,
            **self.reader.event_values(self.spec.outcome if is_binary else None),
        }

    def is_binary(self, totals: Arrays) -> bool:
        if self.both_outcomes or not self.reader.declared[named(self.spec.outcome)].is_number:
            return True
        return super().is_binary(totals)

    def outcome(self, rows: Rows) -> Floats:
        readers = {
            Family.BINOMIAL: self.reader.events,
            Family.POISSON: self.reader.not_negative,
            Family.GAUSSIAN: self.reader.values,
        }
        return readers[self.family](rows, named(self.spec.outcome))

    def summed(self, rows: Rows, scaling: TermScaling) -> dict[str, Floats]:
        if self.family is Family.BINOMIAL:
            return {}
        centre, scale = scaling.outcome if self.family is Family.GAUSSIAN else (0, 1)
        exposure = {} if self.spec.exposure is None else {self.spec.exposure: self._exposure(rows)}
        return {named(self.spec.outcome): (self.outcome(rows) - centre) / scale, **exposure}

    def starting_sums(self, rows: Rows) -> dict[str, ArrayLike]:
        sums: dict[str, ArrayLike] = {}
        if self.family is Family.POISSON:
            sums["rate"] = np.array([self.outcome(rows).sum(), self._exposure(rows).sum()])
        return sums

    def begin(self, totals: Arrays) -> dict[str, Any]:
        beta = np.zeros(len(self.terms))
        rows = int(totals["rows"])
        events = int(totals["events"])
        if self.family is Family.GAUSSIAN or self.is_stratified:
            return newton.start(beta)

        # The intercept starts at the logarithm of the overall rate or odds.
        numerator, denominator = totals["rate"] if self.family is Family.POISSON else (events, rows - events)
        beta[0] = math.log(numerator / denominator)
        return newton.start(beta)

    def prepare(self, rows: Rows, design: Floats) -> _Prepared:
        """Return the arrays and sums of a site that stay the same in every step of the fit."""
        outcome = self.outcome(rows)
        saturated = 0.0
        if self.family is Family.POISSON:
            values, counts = np.unique(outcome[outcome > 0], return_counts=True)
            log_factorials = [math.lgamma(y + 1) for y in values]
            saturated = float(counts @ (values * np.log(values) - values - log_factorials))
        exposure = self._exposure(rows)
        if self.is_stratified:
            # The site's own intercept comes first. Centring avoids differences of large numbers.
            centred = design - design.sum(axis=1, keepdims=True) / max(len(outcome), 1)
            design = np.vstack([np.ones(len(outcome)), centred])
        return _Prepared(
            design=design,
            outcome=outcome,
            offset=np.log(exposure),
            exposure=float(exposure.sum()),
            saturated=saturated,
            weights=self.reader.weights(rows),
            persons=self.persons(rows),
            informs=self.informs(rows),
        )

    def derivatives(self, prepared: _Prepared, stage: Fitting) -> dict[str, ArrayLike]:
        """Return a site's log-likelihood, score and information at `stage.beta`, and the sums for diagnostics.

        With site intercepts, the site first solves for its own intercept, and eliminates it from the sums.
        """
        outcome = prepared.outcome
        design = prepared.design
        if self.family is Family.GAUSSIAN:
            centre, scale = stage.scaling.outcome
            outcome = (outcome - centre) / scale

        # With one outcome, the site's intercept is infinite, and all its residuals are 0.
        informative_rows = len(outcome) if prepared.informs or self.has_intercept else 0
        eta = stage.beta @ design[self.is_stratified :] + prepared.offset
        if self.is_stratified and informative_rows:
            eta += self._own_intercept(eta, outcome, prepared.weights)

        likelihood = 0.0
        pearson = 0.0
        residuals = np.zeros(len(outcome))
        information = np.zeros((len(design), len(design)))
        for start in range(0, informative_rows, _BLOCK_ROWS):
            block = slice(start, start + _BLOCK_ROWS)
            deviances, block_residuals, variances = self._row_statistics(eta[block], outcome[block])
            weights = prepared.weights[block]
            likelihood -= float(weights @ deviances) / 2
            residuals[block] = weights * block_residuals
            information += _gram(design[:, block] * np.sqrt(weights * variances))
            if self.family is Family.POISSON:
                pearson += float(block_residuals @ (block_residuals / np.maximum(variances, 1e-30)))

        score = design @ residuals
        sums: dict[str, ArrayLike] = {}
        if self.has_diagnostics(stage):
            sums |= diagnostics.pooling_sums(self, score, information, stage)
        if self.is_stratified:
            score, information, means = site_effects.within_site(score, information)
            if self.wants_meat(stage):
                design = design[1:] - means[:, None]
            sums["strata"] = int(len(outcome) > 0)

        sums |= {"likelihood": likelihood, "score": score, "information": triangle(information)}
        if self.family is Family.POISSON:
            sums |= {"pearson": pearson, "saturated": prepared.saturated}
            sums["rate"] = np.array([outcome.sum(), prepared.exposure])
        if self.wants_meat(stage):
            sums["meat"] = triangle(meat_of(design * residuals, prepared.persons))
        return sums

    def estimates(self, stage: Fitting, totals: Arrays, fit: newton.Fit) -> Estimates:
        """Convert the converged fit to the units of the terms, and return it with its covariance and its problems."""
        rows = int(totals["rows"])
        deviance = max(-2 * float(totals["likelihood"]), 0.0)
        freedom = rows - parameters(totals, fit, self)
        covariance = fit.covariance
        dispersion = self._dispersion(totals, freedom) if self.has_events else deviance / freedom
        site_problems = self._site_problems(stage, totals, fit, dispersion)
        if self.is_robust:
            covariance = covariance @ symmetric(totals["meat"]) @ covariance
        elif self.family is Family.GAUSSIAN:
            covariance = covariance * deviance / freedom

        centre, scale = stage.scaling.outcome
        units = scale * self.units(stage)
        deviance = deviance * scale**2
        beta = units @ fit.beta
        beta[0] += centre * self.has_intercept
        uses_t = self.family is Family.GAUSSIAN and not self.is_robust
        covariance = units @ covariance @ units.T

        # The review has found that neither a few rows nor a few sites make up these sums.
        event_sum, exposure_sum = totals["rate"].tolist() if "rate" in totals else (None, None)
        fields = {"event_sum": event_sum, "exposure_sum": exposure_sum if self.spec.exposure else None}
        if not self.spec.weights:
            fields |= {"deviance": deviance, "log_likelihood": self._log_likelihood(totals, deviance)}
        problems = [*self._overdispersion(totals, freedom), *site_problems]
        information = symmetric(totals["information"])
        return Estimates(
            beta=beta,
            covariance=covariance,
            fit=fit,
            information=information,
            problems=problems,
            fields=fields,
            freedom=freedom if uses_t else None,
            obstacle=self._undecided_sites(stage, totals, fit, dispersion),
        )

    def _own_intercept(self, eta: Floats, y: Floats, weights: Floats) -> float:
        """Return the intercept that maximises a site's likelihood, given the linear predictor of the other terms."""
        if self.family is Family.GAUSSIAN:
            return float(weights @ (y - eta) / weights.sum())
        if self.family is Family.POISSON:
            # This is log(observed / expected events). Shifting `eta` by its maximum prevents an overflow.
            shift = eta.max()
            return float(np.log(weights @ y / (weights @ np.exp(eta - shift))) - shift)
        return site_effects.logistic_intercept(eta, y, weights)

    def _undecided_sites(self, stage: Fitting, totals: Arrays, fit: newton.Fit, dispersion: float) -> Problem | None:
        """Return why there is no model, if the study has not set `sites`, and its estimates depend on that."""
        if self.spec.sites is not None:
            return None
        names = diagnostics.moved_by_sites(self, stage.coding, totals, fit, dispersion)
        if not names:
            return None
        # A model with site intercepts cannot have `performance`.
        adjusting = "remove performance and set" if self.spec.performance else "set"
        message = (
            f"the model is withheld, because differences between the sites move the estimates of {listed(names)} by "
            f"more than half a standard error; {adjusting} `sites: Intercepts` to adjust for the site, or set "
            "`sites: Pooled` to ignore it"
        )
        return Problem(reason=ProblemReason.SITES_CONFOUND, message=message, terms=names)

    def _site_problems(self, stage: Fitting, totals: Arrays, fit: newton.Fit, dispersion: float) -> list[Problem]:
        """Return a problem if the sites are too small for their own intercepts, or if they confound a pooled model."""
        if self.is_stratified and self.both_outcomes and totals["rows"] < _ROWS_PER_SITE * totals["strata"]:
            message = f"the sites have fewer than {_ROWS_PER_SITE} rows on average, so odds ratios are too far from 1"
            return [Problem(reason=ProblemReason.SMALL_SAMPLE, message=message)]
        # A model with site intercepts cannot have `performance`.
        remedy = "fit another model with sites Intercepts" if self.spec.performance else "set sites to Intercepts"
        return diagnostics.confounding(self, stage.coding, totals, fit, dispersion, remedy)

    def _row_statistics(self, eta: Floats, y: Floats) -> tuple[Floats, Floats, Floats]:
        """Return each row's deviance, residual and variance at the linear predictor `eta`."""
        if self.family is Family.GAUSSIAN:
            residuals = y - eta
            return residuals * residuals, residuals, np.ones(len(y))
        if self.family is Family.POISSON:
            mean = np.exp(eta)
            log_y = np.log(np.where(y > 0, y, 1))  # It is multiplied by y, so its value at 0 does not matter.
            return 2 * (y * (log_y - eta) - (y - mean)), y - mean, mean

        # In this form, probabilities near 0 and near 1 both keep their digits.
        sign = 2 * y - 1
        margin = sign * eta
        odds = np.exp(-np.abs(eta))
        larger_probability = 1 / (1 + odds)
        smaller_probability = odds * larger_probability
        deviance = 2 * (np.log1p(odds) - np.minimum(margin, 0))
        probability_of_other_outcome = np.where(margin > 0, smaller_probability, larger_probability)
        return deviance, sign * probability_of_other_outcome, smaller_probability * larger_probability

    def _exposure(self, rows: Rows) -> Floats:
        """Return the exposure of each used row, which is 1 without an exposure column.

        Raises AnalysisError if an exposure is not positive.
        """
        if self.spec.exposure is None:
            return np.ones(self.reader.used(rows).sum())
        exposure = self.reader.values(rows, self.spec.exposure)
        if (exposure <= 0).any():
            raise AnalysisError(
                f"column '{self.spec.exposure}' has values that are not above 0; leave the cell empty to leave out a "
                "row without exposure"
            )
        return exposure

    def _log_likelihood(self, totals: Arrays, deviance: float) -> float | None:
        """Return the log-likelihood that belongs to the deviance, or None for a linear model that fits exactly."""
        if self.family is not Family.GAUSSIAN:
            return float(totals.get("saturated", 0)) - deviance / 2
        rows = int(totals["rows"])
        return -rows / 2 * (math.log(2 * math.pi * deviance / rows) + 1) if deviance else None

    def _dispersion(self, totals: Arrays, freedom: int) -> float:
        """Return Pearson's χ² for each degree of freedom, but at least 1.

        The statistic says nothing if no row has more than one event. In a model of death rates, an early death has a
        tiny expected count, and so a huge residual.
        """
        if self.is_binary(totals):
            return 1.0
        return max(float(totals.get("pearson", 0)) / freedom, 1)

    def _overdispersion(self, totals: Arrays, freedom: int) -> list[Problem]:
        """Return a problem if the counts vary more than a Poisson model expects, unless the errors are robust."""
        dispersion = self._dispersion(totals, freedom)
        if self.is_robust or dispersion <= _OVERDISPERSED:
            return []
        message = (
            f"the counts vary {dispersion:.1f} times as much as a Poisson model expects, so the intervals are too "
            "narrow; set errors to Robust"
        )
        return [Problem(reason=ProblemReason.OVERDISPERSION, message=message)]


def _gram(x: Floats) -> Floats:
    return x @ x.T
