"""Baseline characteristics by group: counts and percentages of categories, means and deviations of numbers.

The first sum has only counts. The second adds the moments of the cells that may be shown, so not even the controller
gets those of a few rows. A third is taken around the means if a deviation is too small beside its mean for float64.
If a site's values could be part of a number that a few rows or sites make up, histograms decide before the last sum.
The search for `quartiles` follows the first sum.
"""

from collections.abc import Mapping

from numpy.typing import ArrayLike

from metisfl.api.analyses import TableResult
from metisfl.extensions.analysis import Arrays, Question, Rows
from metisfl.spec.analyses import AnalysisSpec
from metisfl.spec.table import TableSpec
from metisfl_analyses.built_in import (
    BuiltIn,
)
from metisfl_analyses.descriptive.admit import DescriptiveAdmission
from metisfl_analyses.descriptive.fit import TableSums
from metisfl_analyses.descriptive.result import DescriptiveResultBuilder
from metisfl_analyses.descriptive.stages import Counting, Ranking, ReviewingCells, Summing, stage_of


class Table(BuiltIn):
    def __init__(self, spec: AnalysisSpec, table: TableSpec, masked: bool) -> None:
        super().__init__(spec, table, masked)
        self.sums = TableSums(self)
        self._admission = DescriptiveAdmission(self, self.sums)
        self._results = DescriptiveResultBuilder(self, self.sums)

    @property
    def required(self) -> list[str]:
        return [] if self.spec.by is None else [self.spec.by]

    def check(self, rows: Rows, min_count: int) -> None:
        super().check(rows, min_count)
        self._admission.check(rows, min_count)

    def contribute(self, rows: Rows, question: Question) -> Mapping[str, ArrayLike]:
        counts = self.sums.counts(rows)
        match self._stage(question):
            case Counting():
                return counts | self._admission.survey(rows, question)
            case Ranking() as stage:
                return counts | self._admission.fine_histograms(rows, question, stage)
            case Summing() as stage:
                return counts | {"moments": self.sums.power_sums(rows, stage)}
            case ReviewingCells() as stage:
                return self._admission.histograms(rows, question, stage)

    def step(self, question: Question, totals: Arrays) -> Question | TableResult:
        question_or_result = self.exact_step(question, totals)
        if isinstance(question_or_result, Question):
            return question_or_result
        return self._results.with_count_ranges(question_or_result, self._surveyed(question, totals), totals)

    def exact_step(self, question: Question, totals: Arrays) -> Question | TableResult:
        """Take a step like `step`, but return a result that has only exact counts."""
        stage = self._stage(question)
        if isinstance(stage, ReviewingCells):
            return self._admission.judge(question, totals)
        counts = self.sums.counts_by_column(totals)
        question = self._surveyed(question, totals)
        if self.sums.ranked and "quartiles" not in question:
            question = self._admission.search(question, totals, counts)
            if isinstance(self._stage(question), Ranking):
                return question
        moments = self.sums.moments(question, totals, self._admission.wanted(question, counts))
        if isinstance(moments, Question):
            return moments
        return self._admission.review(question, moments) or self._results.result(question, totals, moments)

    def _surveyed(self, question: Question, totals: Arrays) -> Question:
        """Return the question with the verdicts of the first total, adding them if it has none."""
        if "verdicts" in question:
            return question
        return question.replace(**self._admission.surveyed(question, totals))

    def _stage(self, question: Question) -> Counting | Ranking | Summing | ReviewingCells:
        return stage_of(question, len(self.sums.numbers), len(self.sums.ranked), len(self.groups))
