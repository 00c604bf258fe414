"""The course of a Glm or a Cox: `admit`, `fit` and `result` in turn.

The first query asks for counts and moments. They decide whether the model may be fitted, and give each term a
centre and a scale. Then `design_review` looks for a few rows or sites that a fit would show. Every further
query asks for the likelihood, the score and the information at the question's coefficients. A `final` query at
the estimate adds what robust errors and diagnostics need, and those of `deciles` and `heterogeneity` follow it.
"""

from collections.abc import Mapping
from itertools import compress

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.api.analyses import Problem, RegressionResult
from metisfl.disclosure import sites
from metisfl.extensions.analysis import Arrays, Question, Rows
from metisfl.spec.analyses import AnalysisSpec, AnalysisType
from metisfl.spec.table import TableSpec
from metisfl.tables.rescaled import Comparison
from metisfl_analyses.built_in import (
    COUNTS_CELLS,
    BuiltIn,
    Floats,
)
from metisfl_analyses.regression import deciles, diagnostics, heterogeneity, units
from metisfl_analyses.regression.admit import PiecewiseAdmission, RegressionAdmission
from metisfl_analyses.regression.cells import SmallCells, count_cells
from metisfl_analyses.regression.cox import Cox
from metisfl_analyses.regression.description import Description
from metisfl_analyses.regression.fit import Fitter
from metisfl_analyses.regression.glm import Glm
from metisfl_analyses.regression.model import RegressionModel
from metisfl_analyses.regression.piecewise import PiecewiseCox
from metisfl_analyses.regression.result import RegressionResultBuilder
from metisfl_analyses.regression.small_subgroups import SmallSubgroups
from metisfl_analyses.regression.stages import (
    Describing,
    Fitting,
    ReviewingDesign,
)


class Regression(BuiltIn):
    def __init__(self, spec: AnalysisSpec, table: TableSpec, masked: bool) -> None:
        super().__init__(spec, table, masked)
        self.model: RegressionModel
        self._admission: RegressionAdmission
        if spec.baseline:
            self.model = PiecewiseCox(self)
            self._admission = PiecewiseAdmission(self, self.model)
        else:
            self.model = Cox(self) if spec.type is AnalysisType.COX else Glm(self)
            self._admission = RegressionAdmission(self, self.model)
        self._description = Description(self.model)
        self._fitter = Fitter(self.model)
        self._results = RegressionResultBuilder(self, self.model)
        has_only_subgroups = spec.subgroups is not None and len(self.model.design.interactions) == 1
        self._subgroups = SmallSubgroups(self, self.model) if has_only_subgroups else None
        self._pooled_moments: Floats | None = None
        """They wait here for the end of the review, because sites would see them in its questions."""

    @property
    def required(self) -> list[str]:
        return self.columns

    def _usable(self, rows: Rows) -> NDArray[np.bool_]:
        complete = self.complete(rows)
        return complete & self._subgroups.kept(rows) if self._subgroups else complete

    def check(self, rows: Rows, min_count: int) -> None:
        super().check(rows, min_count)
        self._admission.check(rows, min_count)

    def comparisons(self, rows: Rows, question: Question) -> tuple[dict[str, Comparison], list[Comparison]]:
        return units.comparisons(self._description, rows, question) if units.MOMENTS in question else ({}, [])

    def stage(self, question: Question) -> Describing | ReviewingDesign | Fitting:
        return self.model.stage(question)

    def contribute(self, rows: Rows, question: Question) -> Mapping[str, ArrayLike]:
        sums = self._subgroups.contribute(rows, question) if self._subgroups else {}
        match self.stage(question):
            case Describing():
                sums |= self._description.counts(rows) | self._description.describe(rows)
                sums |= self._admission.survey(rows, question)
            case ReviewingDesign() as stage:
                sums |= self._description.counts(rows) | self._admission.review_sums(rows, stage)
            case Fitting() as stage:
                sums |= self._fitter.contribute(rows, stage) | self._results.contribute(rows, stage)
                if self.spec.heterogeneity and stage.compares_sites:
                    sums |= self._heterogeneity_sums(rows, stage)
        return sums

    def step(self, question: Question, totals: Arrays) -> Question | RegressionResult:
        match self.stage(question):
            case Describing():
                return self._admit(question, totals)
            case ReviewingDesign() as stage:
                question_or_problem = self._admission.review(stage, totals)
                if isinstance(question_or_problem, Problem):
                    return self._results.result(totals, [question_or_problem])
                return self._with_moments(question_or_problem)
            case Fitting() as stage:
                return self._fit(stage, totals)

    def _admit(self, question: Question, totals: Arrays) -> Question | RegressionResult:
        """Return the first question of the review or the fit, or an empty result if no model may be fitted."""
        withheld = self._subgroups.withheld(totals) if self._subgroups else {}
        coding = self._admission.coding(totals, withheld)
        if problem := self._admission.obstacle(question, totals, coding):
            return self._results.result(totals, [problem])
        if problem := self._admission.outcomes_of_few_sites(question, totals):
            return self._results.result(totals, [problem]).model_copy(update={"events": None})
        self._pooled_moments = units.pooled_moments(self._description, totals)
        review = self._admission.start_of_review(question)
        return self._with_moments(question.replace(**self._fitter.start(totals), **coding.arrays, **review))

    def _with_moments(self, question: Question) -> Question:
        """Add the moments for the comparison of units, if the question begins the fit."""
        if self._pooled_moments is None or "review" in question:
            return question
        return question.replace(**{units.MOMENTS: self._pooled_moments})

    def _fit(self, stage: Fitting, totals: Arrays) -> Question | RegressionResult:
        """Advance the fit and then the test of heterogeneity, and return the next question or the result."""
        question_or_fit = self._fitter.advance(stage, totals)
        if isinstance(question_or_fit, Question):
            return question_or_fit
        if (question := deciles.next_question(stage.question, totals)) is not None:
            return question
        result = self._results.of_fit(stage, totals, question_or_fit)
        if self.spec.heterogeneity and result.terms:
            question_or_result = heterogeneity.advance(stage.question, totals, result)
            if isinstance(question_or_result, Question):
                return question_or_result
            result = question_or_result
        if self._subgroups:
            result = self._subgroups.explained(result, stage.coding, totals)

        # A term is needless if it was reused for a former reference value that has no rows.
        is_needless = stage.coding.replaced & stage.coding.dropped
        return result.model_copy(update={"terms": list(compress(result.terms, ~is_needless))})

    def _heterogeneity_sums(self, rows: Rows, stage: Fitting) -> dict[str, ArrayLike]:
        """Fit the model to a site's rows alone, and return the site's sums for the test of heterogeneity."""
        if "own_fit" not in rows.cache:
            own = self._fitter.alone(rows, stage.coding)
            can_be_asked = sites.KEYS in stage.question and bool(np.isfinite(own.values).any())
            rows.cache["own_fit"] = own, can_be_asked and self._admission.allows_own_estimates(rows, stage.coding)
        own, may_be_shown = rows.cache["own_fit"]
        sums = heterogeneity.contribute(own, stage.question, may_be_shown=may_be_shown)
        if COUNTS_CELLS in stage.question:
            small = SmallCells(self.model, count_cells(self.model, rows), self.table.min_count).of_terms(stage.coding)
            sums["estimates_of_small_cells"] = small & np.asarray(sums["estimates"])
        sums["sites_with_rows"] = self.used(rows).any()
        has_estimates = bool(np.any(sums["estimates"]))
        sums["small_sites"] = has_estimates and diagnostics.is_too_small_for_sandwich(self.model, rows)
        return sums
