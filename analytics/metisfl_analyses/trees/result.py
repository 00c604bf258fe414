"""Builds the team's result of boosted trees, and withholds metrics of a few persons or sites."""

from collections.abc import Iterator
from typing import Any

import numpy as np

from metisfl.api.analyses import Problem, ProblemReason, TreesResult
from metisfl.extensions.analysis import Arrays, Question
from metisfl.spec.analyses import Family
from metisfl_analyses.built_in import (
    BuiltIn,
    DisclosureRules,
    listed,
)
from metisfl_analyses.trees import bins
from metisfl_analyses.trees.admit import are_dominated
from metisfl_analyses.trees.export import xgboost_model
from metisfl_analyses.trees.fit import Booster, metrics_of
from metisfl_analyses.trees.forest import Forest


class TreesResultBuilder(DisclosureRules):
    def __init__(self, analysis: BuiltIn, booster: Booster) -> None:
        super().__init__(analysis)
        self.booster = booster

    def finish(self, question: Question, forest: Forest, totals: Arrays) -> TreesResult:
        """Build the result from the finished forest: the model, the importance of features, and the metrics that may
        be shown.
        """
        is_logistic = bool(question["logistic"])
        (mean, scale) = question["outcome"].tolist()
        pairs = zip(question["grids"], question["cuts"], strict=True)
        thresholds = np.array([bins.thresholds(bins.grid(*grid), cuts) for grid, cuts in pairs])

        is_split = forest.feature >= 0
        gains = np.bincount(forest.feature[is_split], forest.gain[is_split], len(self.booster.features))

        metrics_problem = self._why_no_metrics(question, totals, is_logistic=is_logistic)
        metrics = {} if metrics_problem else metrics_of(totals, is_logistic, scale)
        problems = [metrics_problem] if metrics_problem else []
        problems.extend(self._feature_problems(question))
        if not is_split.any():
            message = "no split improves the fit and leaves enough rows on both sides, so all predictions are equal"
            problems.append(Problem(reason=ProblemReason.TOO_FEW_ROWS, message=message))

        return self.result(
            totals,
            problems,
            family=(Family.BINOMIAL if is_logistic else Family.GAUSSIAN).value,
            trees=len(forest),
            is_binary=bool(question["binary"]),
            importance=dict(zip(self.booster.features, (gains / (gains.sum() or 1)).tolist(), strict=True)),
            metrics=metrics,
            model=xgboost_model(
                forest, thresholds, self.booster.features, is_logistic=is_logistic, base=mean, scale=scale
            ),
        )

    def _why_no_metrics(self, question: Question, totals: Arrays, *, is_logistic: bool) -> Problem | None:
        """Return the problem if the metrics would rest on too few held-out rows or sites, and otherwise None."""
        group_sizes = totals["scores"].reshape(2, -1).sum(axis=1) if is_logistic else [totals["held_out"]]
        if min(group_sizes) < self.min_count:
            rows = "rows of an outcome" if is_logistic else "rows"
            message = f"no metrics: fewer than {self.min_count} {rows} are held out"
            return Problem(reason=ProblemReason.NO_HELD_OUT_ROWS, message=message)
        if self.analysis.of_few_sites(question, totals, "held_out"):
            return self.analysis.few_sites(question, "no metrics", "held-out rows")
        if "outcomes" in totals and are_dominated(self.min_count, totals["outcomes"], totals["targets"]):
            message = (
                f"no metrics: fewer than {self.min_count} held-out rows make up nearly all of the variance of "
                f"'{self.booster.outcome}'; correct or transform extreme values"
            )
            return Problem(reason=ProblemReason.FEW_ROWS_DOMINATE, message=message, terms=[self.booster.outcome])
        return None

    def _feature_problems(self, question: Question) -> Iterator[Problem]:
        """Yield the problems of unused features, of missing values that are not set apart, and of coarse bins."""
        unused = [self.analysis.variables[index].name for index in np.flatnonzero(question.get("unused", ()))]
        if unused:
            yield self.analysis.few_sites(question, f"the trees do not use {listed(unused)}", "some values", unused)
        tied = [self.booster.features[index] for index in np.flatnonzero(question.get("tied", ()))]
        if tied:
            what = f"the trees do not set apart the missing values of {listed(tied)}"
            yield self.analysis.few_sites(question, what, "rows without, or with, a value", tied)
        coarse = [self.booster.features[index] for index in np.flatnonzero(question.get("coarse", ()))]
        if coarse:
            message = (
                f"the values of {listed(coarse)} lie on very different scales, so the trees cannot tell many of them "
                "apart; check that all sites use one unit, or take logarithms"
            )
            yield Problem(reason=ProblemReason.COARSE_BINS, message=message, terms=coarse)

    def result(self, totals: Arrays, problems: list[Problem], *, is_binary: bool = False, **fields: Any) -> TreesResult:
        """Return the result with these problems and fields, and with the counts of rows that may be shown."""
        if (
            is_binary
            or self.spec.family is Family.BINOMIAL
            or not self.analysis.declared[self.booster.outcome].is_number
        ):
            fields |= self.analysis.event_values(self.booster.outcome)
        summary = self.analysis.summary(int(totals["training"]), totals, problems)
        held_out = self.analysis.shown(totals["held_out"])
        return TreesResult(
            **summary, **fields, outcome=self.booster.outcome, features=self.booster.features, held_out_rows=held_out
        )
