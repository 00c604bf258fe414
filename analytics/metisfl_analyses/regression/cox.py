"""Cox regression, stratified by site, with Efron's method for ties.

Each site is a stratum with its own baseline hazard, so it computes its partial likelihood alone, without sending times.
Without strata, sites would send sums for each time of an event, from which single patients' values can be read.
"""

from collections.abc import Callable, Iterator
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.api.analyses import HazardsTest, Problem, TimeScale
from metisfl.extensions.analysis import Arrays, Rows
from metisfl_analyses.built_in import (
    Floats,
    named,
    symmetric,
    triangle,
)
from metisfl_analyses.distributions import chi_square_p
from metisfl_analyses.regression import newton
from metisfl_analyses.regression.model import Estimates, RegressionModel, meat_of
from metisfl_analyses.regression.stages import (
    Fitting,
)


class _Stratum:
    """A site's rows from the latest time to the earliest. At equal times, censored rows come first: they are still at
    risk. So the rows at risk of an event are those up to the last event that is tied with it."""

    def __init__(
        self, design: Floats, time: Floats, event: Floats, weights: Floats, persons: NDArray[np.intp] | None
    ) -> None:
        order = np.lexsort((event, -time))
        self.x = design.take(order, axis=1)
        self.weights = weights[order]
        self.persons = None if persons is None else persons[order]
        if len(order):  # This changes no sum, and avoids differences of large numbers.
            self.x -= self.x.mean(axis=1, keepdims=True)
        self.events = np.flatnonzero(event[order])
        self.event_times = time[order][self.events]

        # Events with equal times form a tie. `tie` has each event's tie. For each tie, `starts` has its first event,
        # `sizes` its number of events, and `ends` its last row. `fractions` has Efron's 0, 1/d, 2/d, … for d events.
        _, self.starts, self.tie, self.sizes = np.unique(
            -self.event_times, return_index=True, return_inverse=True, return_counts=True
        )
        self.ends = self.events[self.starts + self.sizes - 1]
        self.fractions = (np.arange(len(self.events)) - self.starts[self.tie]) / self.sizes[self.tie]

    def at_risk(self, values: Floats) -> Floats:
        """Return, for each event, the sum of `values` over the rows at risk, less Efron's fraction of the tied
        events' sum.
        """
        tie_sums = np.add.reduceat(values[self.events], self.starts)
        return np.asarray(values.cumsum()[self.ends][self.tie] - self.fractions * tie_sums[self.tie])

    def while_at_risk(self, values: Floats) -> Floats:
        """Return, for each row, the sum of `values` over the events for which it is at risk: the transpose of
        `at_risk`.
        """
        sums = np.zeros(len(self.weights))
        sums[self.ends] = np.add.reduceat(values, self.starts)
        sums = sums[::-1].cumsum()[::-1]
        sums[self.events] -= np.add.reduceat(self.fractions * values, self.starts)[self.tie]
        return sums

    def mean_of_ties(self, values: Floats) -> Floats:
        """Return, for each event, the mean of `values` over the events that have the same time."""
        return np.asarray((np.add.reduceat(values, self.starts) / self.sizes)[self.tie])

    def trend(self, pooled_curve: Callable[[Floats], Floats] | None) -> Floats:
        """Return the time trend for the test of proportional hazards: 0.5 minus the survival just before each event.

        The survival comes from `pooled_curve` if that is given. Otherwise, it is the site's own Kaplan-Meier estimate,
        which depends only on the order of the times.
        """
        if pooled_curve is not None:
            return 0.5 - pooled_curve(self.event_times)
        # The product runs from the earliest tie to the latest, which is the reverse of the order of the rows.
        rows_at_risk = self.ends + 1
        factors = (1 - self.sizes / rows_at_risk)[::-1]
        survival_before_tie = np.append(1, factors.cumprod()[:-1])[::-1]
        return np.asarray(0.5 - survival_before_tie[self.tie])

    def derivatives(
        self, beta: Floats, trend: Floats | None, *, with_meat: bool
    ) -> tuple[float, Floats, Floats, Floats]:
        """Return the partial log-likelihood at `beta`, its score, its information, and the meat of the sandwich
        estimator.

        With a `trend`, the arrays also cover a second set of terms: each term multiplied by the trend. The meat is 0
        unless `with_meat` is true.
        """
        size = len(beta) * (1 if trend is None else 2)
        meat = np.zeros((size, size))
        if not len(self.events):
            return 0.0, np.zeros(size), meat, meat

        eta = beta @ self.x
        eta -= eta.max()  # This changes no ratio of hazards, and prevents an overflow.
        hazards = self.weights * np.exp(eta)
        event_weights = self.weights[self.events]
        risk = self.at_risk(hazards)
        mean_tie_weights = self.mean_of_ties(event_weights)
        # For each term and event, the mean of the term over the rows at risk, weighted by their hazards.
        means = np.array([self.at_risk(hazards * line) / risk for line in self.x])
        trends = [np.ones(len(event_weights))] if trend is None else [np.ones(len(event_weights)), trend]

        def expected(factors: Floats) -> Floats:
            """Return each row's expected number of events, in which each event counts with its factor."""
            return hazards * self.while_at_risk(factors * mean_tie_weights / risk)

        def information(factors: Floats) -> Floats:
            # With each row's expected number of events as its weight, no matrix is needed for each time.
            second_moments = (self.x * expected(factors)) @ self.x.T
            return np.asarray(second_moments - (means * (factors * mean_tie_weights)) @ means.T)

        def residuals(trend: Floats) -> Floats:
            observed_minus_expected = -expected(trend)
            observed_minus_expected[self.events] += trend * event_weights
            return observed_minus_expected

        if with_meat:
            scores = np.vstack([self.x * residuals(trend) for trend in trends])
            factors_and_means = ((factor, mean) for factor in trends for mean in means)
            for line, (factor, mean) in zip(scores, factors_and_means, strict=True):
                line += expected(factor * mean)
                line[self.events] -= factor * event_weights * self.mean_of_ties(mean)
            meat = meat_of(scores, self.persons)

        score = np.concatenate([self.x @ residuals(trend) for trend in trends])
        blocks = []
        for one in trends:
            blocks.append([information(one * other) for other in trends])
        likelihood = float(event_weights @ eta[self.events] - mean_tie_weights @ np.log(risk))
        return likelihood, score, np.block(blocks), meat


class Hazards(RegressionModel):
    """What the models of proportional hazards share.

    Their test is the score test of Grambsch and Therneau (Biometrika 81:515, 1994): whether a coefficient changes along
    a trend in time. The final query asks for the score, information and meat of the model with these changes.
    """

    has_intercept = False
    method: str
    time_scale: TimeScale

    def labels(self, totals: Arrays) -> dict[str, Any]:
        return {
            "type": "Cox",
            "outcome": self.spec.event,
            "ratio_name": "Hazard ratio",
            **self.method_fields(self.method),
        }

    def has_diagnostics(self, stage: Fitting) -> bool:
        return self.is_small_enough_to_diagnose and super().has_diagnostics(stage)

    def outcome(self, rows: Rows) -> Floats:
        return self.reader.events(rows, named(self.spec.event))

    def times(self, rows: Rows) -> Floats:
        return self.reader.times(rows)

    def split(self, score: Floats, information: Floats, size: int) -> dict[str, ArrayLike]:
        """Split a score and an information matrix into the named arrays of an answer.

        The first `size` coefficients are the model's. If there are more, the whole arrays are also sent, for the test
        of proportional hazards.
        """
        sums: dict[str, ArrayLike] = {"score": score[:size], "information": triangle(information[:size, :size])}
        if len(score) > size:
            sums |= {"trend_score": score, "trend_information": triangle(information)}
        return sums

    def further_problems(self, stage: Fitting, totals: Arrays, fit: newton.Fit) -> Iterator[Problem]:
        yield from ()

    def estimates(self, stage: Fitting, totals: Arrays, fit: newton.Fit) -> Estimates:
        """Return the estimates in the units of the terms, and the tests of proportional hazards."""
        size = len(fit.beta)
        hidden_count = self.hidden_coefficients
        units = self.units(stage)
        covariance = fit.covariance
        if "meat" in totals:
            covariance = covariance @ symmetric(totals["meat"])[:size, :size] @ covariance
        shown_fit, information = newton.without_first(hidden_count, fit, symmetric(totals["information"]))
        return Estimates(
            beta=units @ shown_fit.beta,
            covariance=units @ covariance[hidden_count:, hidden_count:] @ units.T,
            fit=shown_fit,
            information=information,
            problems=list(self.further_problems(stage, totals, fit)),
            fields={"log_likelihood": None if self.spec.weights else float(totals["likelihood"])},
            tests=list(self.tests(totals, fit)) if self.has_diagnostics(stage) else [],
        )

    def tests(self, totals: Arrays, fit: newton.Fit) -> Iterator[HazardsTest]:
        """Yield a test of proportional hazards for each entry of `terms`, and last one for all of them."""
        information = symmetric(totals["trend_information"])
        size = len(fit.beta)
        # Remove from the score of the trend terms what the fitted coefficients explain.
        adjustment = np.hstack([-information[size:, :size] @ fit.covariance, np.eye(len(self.terms))])
        score = adjustment @ totals["trend_score"]
        variance = adjustment @ (symmetric(totals["meat"]) if "meat" in totals else information) @ adjustment.T

        # The entry None stands for the test of all terms.
        entries = [term.entry or term.column for term in self.terms]
        for entry in (*dict.fromkeys(entries), None):
            belongs_to_entry = [entry in (term_entry, None) for term_entry in entries]
            is_tested = fit.kept[self.hidden_coefficients :] & ~fit.unbounded & belongs_to_entry
            entry_variance = variance[np.ix_(is_tested, is_tested)]
            is_estimable = newton.estimable(entry_variance, floor=1e-3 * float(totals["events"]))
            if is_estimable.any() and (inverse := newton.inverse(entry_variance, is_estimable)) is not None:
                statistic = float(score[is_tested] @ inverse @ score[is_tested])
                freedom = int(is_estimable.sum())
                p = chi_square_p(statistic, freedom)
                yield HazardsTest(
                    term=entry, chi_square=statistic, degrees_of_freedom=freedom, p=p, time_scale=self.time_scale
                )


class Cox(Hazards):
    is_stratified = True
    time_scale = "SiteCurves"
    method = "Cox regression, stratified by site"

    def begin(self, totals: Arrays) -> dict[str, Any]:
        return newton.start(np.zeros(len(self.terms)))

    def prepare(self, rows: Rows, design: Floats) -> _Stratum:
        return _Stratum(design, self.times(rows), self.outcome(rows), self.reader.weights(rows), self.persons(rows))

    def derivatives(self, prepared: _Stratum, stage: Fitting) -> dict[str, ArrayLike]:
        """Return a site's partial log-likelihood, score and information, and the meat if the errors are robust."""
        with_meat = self.wants_meat(stage)
        trend = prepared.trend(stage.pooled_curve) if self.has_diagnostics(stage) else None
        likelihood, score, information, meat = prepared.derivatives(stage.beta, trend, with_meat=with_meat)
        sums = {"likelihood": likelihood, **self.split(score, information, len(stage.beta))}
        if with_meat:
            sums["meat"] = triangle(meat)
        return sums
