"""The steps of BoostedTrees: moments, a fine histogram of each feature, one sum for each level of each tree, and the
metrics of the held-out rows."""

from collections.abc import Mapping

from numpy.typing import ArrayLike

from metisfl.api.analyses import Problem, TreesResult
from metisfl.extensions.analysis import Arrays, Question, Rows
from metisfl.spec.analyses import AnalysisSpec
from metisfl.spec.table import TableSpec
from metisfl_analyses.built_in import (
    BuiltIn,
)
from metisfl_analyses.trees.admit import TreesAdmission
from metisfl_analyses.trees.fit import Booster
from metisfl_analyses.trees.result import TreesResultBuilder
from metisfl_analyses.trees.stages import Binning, CheckingCuts, DescribingFeatures, Evaluating, Growing, stage_of


class BoostedTrees(BuiltIn):
    """Rows with missing features are used. A category has one feature of 0 and 1 for each of its values."""

    def __init__(self, spec: AnalysisSpec, table: TableSpec, masked: bool) -> None:
        super().__init__(spec, table, masked)
        self._booster = Booster(self)
        self._admission = TreesAdmission(self, self._booster)
        self._results = TreesResultBuilder(self, self._booster)

    @property
    def required(self) -> list[str]:
        return [self._booster.outcome]

    def check(self, rows: Rows, min_count: int) -> None:
        super().check(rows, min_count)
        self._admission.check(rows, min_count)

    def contribute(self, rows: Rows, question: Question) -> Mapping[str, ArrayLike]:
        match stage_of(question, self.spec.depth):
            case DescribingFeatures():
                return self._booster.counts(rows) | self._booster.describe(rows)
            case Binning():
                return self._booster.fine_histograms(rows, question) | self._admission.spread(rows, question)
            case CheckingCuts():
                return self._admission.sides(rows, question)
            case Growing() as stage:
                return self._booster.histograms(rows, question, stage)
            case Evaluating():
                return self._booster.evaluate(rows, question)

    def step(self, question: Question, totals: Arrays) -> Question | TreesResult:
        match stage_of(question, self.spec.depth):
            case DescribingFeatures():
                progress = self._admission.begin(question, totals)
            case Binning():
                progress = self._admission.choose_cuts(question, totals)
            case CheckingCuts():
                progress = self._admission.with_cuts_of_many_sites(question, totals)
            case Growing() as stage:
                progress = self._booster.grow(question, stage, totals, self._admission.split_rule(question))
            case Evaluating():
                return self._results.finish(question, self._booster.forest(question), totals)
        return self._results.result(totals, [progress]) if isinstance(progress, Problem) else progress
