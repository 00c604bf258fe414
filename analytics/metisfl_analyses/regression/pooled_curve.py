"""Tests proportional hazards along the Kaplan-Meier curve of all sites together, as R's `cox.zph` does.

The curve comes from an earlier KaplanMeier of the study. The model must not count the times of its own rows:
subtracting them from the KaplanMeier's counts would give the time and outcome of each patient who lacks a covariate.

The curve and each site's consent travel with the queries of the fit, so the test needs no query of its own. Without
this curve, each site uses its own (`cox`).

The KaplanMeier must have the model's `time` and `event`, and the model's `where` must include its criteria. If several
qualify, the one with the most criteria is used, then the one with the smallest `timeStep`, and then the first. Its
curve needs at least ten steps, and covers rows that the model leaves out. A site accepts the curve only if its fall at
the site's events has a correlation of at least 0.7 with the ranks of their times.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import takewhile

import numpy as np
from numpy.typing import ArrayLike

from metisfl.api.analyses import AnalysisResult, RegressionResult, SurvivalResult
from metisfl.extensions.analysis import AnalysisError, Arrays, Question, Rows
from metisfl.spec.analyses import AnalysisSpec, AnalysisType, Errors
from metisfl.spec.derived import recipe_of
from metisfl.spec.table import TableSpec
from metisfl_analyses.built_in import Floats, without
from metisfl_analyses.regression.analysis import Regression
from metisfl_analyses.regression.stages import Describing, Fitting, ReviewingDesign
from metisfl_analyses.survival.kaplan_meier import KaplanMeier
from metisfl_analyses.survival.pooled import interval_ends

CURVE = "pooled_curve"
"""The key of the survival at the end of each interval."""

_LEAST_CORRELATION = 0.7
"""The least correlation between a curve's fall and the ranks of a site's event times at which the site accepts it.

A curve with a single step that separates less than a sixth of the events, at distinct times, stays below this value.
"""


def covering_curves(entry: AnalysisSpec, table: TableSpec, study: Sequence[AnalysisSpec]) -> AnalysisSpec | None:
    """Return the earlier KaplanMeier analysis whose curve can be used to test the proportional hazards of `entry`.

    It must count the same times and events, and have no criterion that `entry` lacks.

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

    earlier_analyses = takewhile(lambda analysis: analysis.name != entry.name, study)
    covering = (
        analysis
        for analysis in earlier_analyses
        if analysis.type is AnalysisType.KAPLAN_MEIER
        and (analysis.time, analysis.event) == (entry.time, entry.event)
        and criteria(analysis) <= criteria(entry)
    )
    # Prefer the analysis with the most criteria, and then the one with the smallest step of time.
    return min(covering, key=lambda analysis: (-len(criteria(analysis)), analysis.step_of_time), default=None)


class CoxWithPooledCurve(Regression):
    """A Cox model that is tested along the curve of `curves`, the analysis that `covering_curves` returns."""

    def __init__(self, spec: AnalysisSpec, table: TableSpec, masked: bool, curves: AnalysisSpec) -> None:
        super().__init__(spec, table, masked)
        self._source = curves.name
        self._edges = KaplanMeier(curves, table, masked).edges
        self._ends = interval_ends(len(self._edges))
        self._first_curve: Floats | None = None

    def first_after(self, results: Mapping[str, AnalysisResult]) -> Question:
        curves = results.get(self._source)
        if isinstance(curves, SurvivalResult) and curves.pooled_survival:
            return self.first().replace(**{CURVE: curves.pooled_survival})
        return self.first()

    def stage(self, question: Question) -> Describing | ReviewingDesign | Fitting:
        stage = super().stage(question)
        if isinstance(stage, Fitting) and CURVE in question:
            survival = question.checked(CURVE, self._ends.shape, 0, 1).astype(np.float64)
            return replace(stage, pooled_curve=partial(self._survival_at, survival))
        return stage

    def contribute(self, rows: Rows, question: Question) -> Mapping[str, ArrayLike]:
        sums = dict(super().contribute(rows, question))
        stage = self.stage(question)
        if isinstance(stage, Fitting) and CURVE in question:
            is_refused = not self._accepts(rows, question[CURVE].astype(np.float64))
            sums["curve_refusals"] = is_refused
            if is_refused and stage.is_final:
                raise AnalysisError(
                    "the controller asks for a test of proportional hazards along a survival curve that the site "
                    "refuses, because it could single out a few events; check that the controller is unmodified"
                )
        return sums

    def step(self, question: Question, totals: Arrays) -> Question | RegressionResult:
        if totals.get("curve_refusals"):
            question = without(question, CURVE)
        result = super().step(question, totals)
        if isinstance(result, Question) or CURVE not in question:
            return result
        # The score test holds for any scale of time, so its numbers are exact although the curve is rounded.
        tests = [test.model_copy(update={"time_scale": "PooledCurve"}) for test in result.proportional_hazards]
        return result.model_copy(update={"proportional_hazards": tests})

    def _survival_at(self, survival: Floats, times: Floats) -> Floats:
        """Interpolate the curve at times that are rounded up to `timeStep`, as a policy can forbid finer ones."""
        return np.asarray(np.interp(self._edges.searchsorted(times), self._ends, survival))

    def _accepts(self, rows: Rows, survival: Floats) -> bool:
        """Whether the site may weight its events with this curve.

        A curve that falls at only one event would give that person's covariates, and so would two curves that differ
        only there. A site therefore accepts a single curve, which must fall about evenly over its own events.
        """
        # The first curve is remembered, and every later one is compared with it.
        if self._first_curve is None:
            self._first_curve = survival
        if not np.array_equal(survival, self._first_curve) or (np.diff(survival) > 0).any():
            return False

        times = np.sort(self.times(rows)[self.model.outcome(rows) != 0])
        if not len(times) or times[0] == times[-1]:
            return True
        # This is twice the mid-rank of each time, apart from a constant, so tied times have the same rank.
        ranks = times.searchsorted(times) + times.searchsorted(times, side="right")
        fallen = 1 - self._survival_at(survival, times)
        return bool(fallen[0] < fallen[-1] and np.corrcoef(ranks, fallen)[0, 1] >= _LEAST_CORRELATION)
