"""Tests proportional hazards along the Kaplan-Meier curve of all sites together, as R's `cox.zph` does.

The exact curve would tell the sites when each event happened. So they count their rows in coarse intervals of time, and
get back a curve from rounded counts. These counts and each site's consent travel with the queries of the fit, so the
test needs no query of its own. Without this curve, each site uses its own (`cox`).
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import replace

import numpy as np
from numpy.typing import ArrayLike

from metisfl.analyses.built_in import Counts, Floats, named, significant, without
from metisfl.analyses.interface import AnalysisError, Arrays, Question, Rows
from metisfl.analyses.regression.analysis import Regression
from metisfl.analyses.regression.stages import Describing, Fitting, Reviewing
from metisfl.analyses.survival.fit import at_risk
from metisfl.analyses.survival.rounded import estimate_of_rounded
from metisfl.api.analyses import HazardsTest, RegressionResult
from metisfl.spec.analyses import AnalysisSpec, AnalysisType, Errors, time_cells
from metisfl.spec.derived import recipe_of
from metisfl.spec.table import TableSpec

COUNT_TIMES = "count_times"
"""The first question has this key if the release of every site supports the pooled curve."""

CURVE = "pooled_curve"
"""The key of the survival at the end of each interval."""

_GROWTH = 1.05
"""Intervals widen with time, so a generous `max` of the column does not make the early ones coarse."""

_FEWEST_STEPS = 10
"""With fewer steps in the curve, p-values can differ from R's by more than 0.2."""

_LEAST_CORRELATION = 0.7
"""A single step that separates less than a sixth of a site's events, at distinct times, stays below this value."""


def covering_curves(entry: AnalysisSpec, table: TableSpec, study: Sequence[AnalysisSpec]) -> AnalysisSpec | None:
    """A KaplanMeier of the study that counts the same times and events, and has no criterion that `entry` lacks.

    Every site has admitted its counts, with its `timeStep`. Returns None unless `entry` is a stratified Cox model with
    model-based errors: other models have a robust test or their own time scale, and would differ from R anyway.
    """
    if (
        entry.type is not AnalysisType.COX
        or entry.baseline
        or entry.weights
        or entry.errors not in (None, Errors.MODEL)
    ):
        return None

    def criteria(analysis: AnalysisSpec) -> set[str]:
        return {criterion.text for criterion in recipe_of(table).criteria_of(analysis.where)}

    covering = (
        each
        for each in study
        if each.type is AnalysisType.KAPLAN_MEIER
        and (each.time, each.event) == (entry.time, entry.event)
        and criteria(each) <= criteria(entry)
    )
    return min(covering, key=lambda each: each.step_of_time, default=None)


class CoxWithPooledCurve(Regression):
    """`curves` is the analysis that `covering_curves` returns."""

    def __init__(self, spec: AnalysisSpec, table: TableSpec, masked: bool, curves: AnalysisSpec) -> None:
        super().__init__(spec, table, masked)
        cells = time_cells(self.declared[named(spec.time)], curves.step_of_time)
        pairs = np.unique(np.ceil(_GROWTH ** np.arange(math.log(max(cells / 2, 1), _GROWTH) + 1)))
        numerator, denominator = curves.step_of_time.as_integer_ratio()
        self._edges = np.append(0, 2 * pairs * float(numerator) / denominator)
        """The end of each interval, which belongs to it. All are even multiples of `timeStep`."""
        self._first_curve: Floats | None = None

    def stage(self, question: Question) -> Describing | Reviewing | Fitting:
        stage = super().stage(question)
        if isinstance(stage, Fitting) and CURVE in question:
            survival = question.checked(CURVE, self._edges.shape, 0, 1).astype(np.float64)
            return replace(stage, pooled_curve=(self._edges, survival))
        return stage

    def contribute(self, rows: Rows, question: Question) -> Mapping[str, ArrayLike]:
        sums = dict(super().contribute(rows, question))
        match self.stage(question):
            case Describing() if COUNT_TIMES in question:
                sums["time_counts"] = self._counts(rows)
            case Fitting(pooled_curve=(_, survival), is_final=is_final):
                sums["curve_refusals"] = is_refused = not self._accepts(rows, survival)
                if is_refused and is_final:
                    raise AnalysisError(
                        "the controller asks for a test of proportional hazards along a survival curve that the site "
                        "refuses, because it could single out a few events; check that the controller is unmodified"
                    )
        return sums

    def step(self, question: Question, totals: Arrays) -> Question | RegressionResult:
        if "time_counts" in totals and (survival := self._curve(totals["time_counts"])) is not None:
            question = question.replace(**{CURVE: survival})
        if totals.get("curve_refusals"):
            question = without(question, CURVE)
        found = super().step(question, totals)
        if isinstance(found, Question) or CURVE not in question:
            return found
        return found.model_copy(update={"proportional_hazards": list(map(_rounded, found.proportional_hazards))})

    def _counts(self, rows: Rows) -> Counts:
        """Shape (2, intervals): the censored rows and the events."""
        counts = np.zeros((2, len(self._edges)), np.int64)
        intervals = self._edges[:-1].searchsorted(self.times(rows))
        np.add.at(counts, (self.model.outcome(rows).astype(np.intp), intervals), 1)
        return counts

    def _curve(self, counts: Counts) -> Floats | None:
        """Straight lines between the steps of the curve from rounded counts, or None if it has too few steps."""
        survival, _ = estimate_of_rounded(counts)
        is_knot = (np.diff(survival, prepend=1) < 0) & (at_risk(counts) >= self.table.min_count)
        if is_knot.sum() < _FEWEST_STEPS:
            return None
        is_knot[0] = True
        return np.asarray(np.interp(self._edges, self._edges[is_knot], survival[is_knot]))

    def _accepts(self, rows: Rows, survival: Floats) -> bool:
        """Whether the site may weight its events with this curve.

        A curve that falls at only one event would give that person's covariates, and so would two curves that differ
        only there. A site therefore accepts a single curve, which must fall about evenly over its own events.
        """
        if self._first_curve is None:
            self._first_curve = survival
        if not np.array_equal(survival, self._first_curve) or (np.diff(survival) > 0).any():
            return False
        times = np.sort(self.times(rows)[self.model.outcome(rows) != 0])
        if not len(times) or times[0] == times[-1]:
            return True
        ranks = times.searchsorted(times) + times.searchsorted(times, side="right")
        fallen = 1 - np.interp(times, self._edges, survival)
        return bool(fallen[0] < fallen[-1] and np.corrcoef(ranks, fallen)[0, 1] >= _LEAST_CORRELATION)


def _rounded(test: HazardsTest) -> HazardsTest:
    """The curve is approximate, so the p-value keeps one digit. It keeps two if it would otherwise rise to 0.05."""
    p = significant(test.p, 1)
    if test.p < 0.05 <= p:
        p = min(significant(test.p), 0.049)
    fields = {"time_scale": "PooledCurve", "rounded": True, "chi_square": significant(test.chi_square), "p": p}
    return test.model_copy(update=fields)
