"""Withholds the subgroups that are too small, so that the others keep their effects. Pure.

Such a subgroup stays in the fit, as a rare value does, and `Coding` hides its coefficients. But a site without masks
sends no sums of a few rows, so it leaves out its own rows of a subgroup in which it has so few. The controller could
find their sums by subtraction, so the site refuses instead if the question lacks COUNTS_CELLS.

The estimates of the shown subgroups give their counts, and another result of the same rows has the totals. A reader can
therefore compute the joint counts of the subgroups that no result shows, so these must not be small either.
"""

from dataclasses import replace

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.api.analyses import Problem, ProblemReason, RegressionResult
from metisfl.disclosure.counts import is_small
from metisfl.extensions.analysis import AnalysisError, Arrays, Question, Rows
from metisfl_analyses.built_in import COUNTS_CELLS, BuiltIn, Counts, DisclosureRules, level_count, listed
from metisfl_analyses.regression.cells import SmallCells, count_cells
from metisfl_analyses.regression.coding import Coding
from metisfl_analyses.regression.details import requirement
from metisfl_analyses.regression.model import RegressionModel

_LEFT_OUT = "subgroups left out"


class SmallSubgroups(DisclosureRules):
    """The rules for a model whose only interaction is that of `subgroups`. Masks have an entry for each subgroup."""

    def __init__(self, analysis: BuiltIn, model: RegressionModel) -> None:
        super().__init__(analysis)
        assert self.spec.subgroups is not None
        self._model = model
        self._of = model.design.columns[self.spec.subgroups.of]
        self._by = model.design.columns[self.spec.subgroups.by]

    def kept(self, rows: Rows) -> NDArray[np.bool_]:
        """Return a mask of a site's rows that are not in a subgroup which it leaves out."""
        return ~np.isin(rows[self._by.name], np.flatnonzero(self._left_out(rows)))

    def contribute(self, rows: Rows, question: Question) -> dict[str, ArrayLike]:
        """Return a site's sums. Raises AnalysisError if it would have to leave out a subgroup, and may not."""
        if COUNTS_CELLS in question:
            return {**count_cells(self._model, rows), _LEFT_OUT: self._left_out(rows)}
        if self._left_out(rows).any():
            raise AnalysisError(
                f"the site has fewer than {self.min_count} rows in a subgroup of '{self._by.name}', and without masks "
                "the controller would see their sums; use privacy.secureAggregation, with which minCount applies to "
                f"the totals of all sites. To leave out such rows, a study needs {requirement(masked=False)}"
            )
        return {}

    def withheld(self, totals: Arrays) -> dict[str, NDArray[np.bool_]]:
        """Return the mask of the subgroups to withhold under the name of their column, or nothing if there are none.

        These have a cell of a few persons, or one with a few events that an unadjusted model would show exactly.
        Further ones follow for each kind of count, in each compared group and in all of them together.
        """
        if _LEFT_OUT not in totals:
            return {}
        small = SmallCells(self._model, totals, self.min_count)
        if len(self.analysis.variables) > 2 or small.continuous:
            small = SmallCells(self._model, totals, self.min_count, of_outcomes=False)
        left_out = totals[_LEFT_OUT] > 0
        withheld = self._subgroups_with(small) | left_out

        for table in (small.counts(self._by.name), small.counts(self._of.name, self._by.name)):
            for counts in table.reshape(-1, len(withheld)):
                withheld |= _further_subgroup(counts, left_out, self.min_count)
        return {self._by.name: withheld} if withheld.any() else {}

    def explained(self, result: RegressionResult, coding: Coding, totals: Arrays) -> RegressionResult:
        """Return the result without the totals that would reveal its withheld subgroups, and say what it lacks."""
        if not coding.withheld:
            return result
        values = np.array(self._by.values)[coding.withheld[self._by.name]]
        names = [f"{self._by.name}={value}" for value in values]
        message = (
            f"no effect is shown in {listed(names)}, and no totals: a group there has fewer than {self.min_count} "
            "persons, in all or with one of the outcomes"
        )
        if len(names) > 1:
            message += ", and a larger subgroup is withheld too if subtracting it from a total would reveal that group"
            message += " (to see it, merge the small subgroup with another one)"
        if totals[_LEFT_OUT].any():
            message += (
                "; a site with so few has left out its rows of the subgroup, whereas with masks, minCount would apply "
                "to the totals of all sites"
            )
        hidden = [coding.terms[index].name for index in np.flatnonzero(coding.of_withheld)]
        problem = Problem(reason=ProblemReason.SMALL_GROUP, message=message, terms=list(dict.fromkeys(names + hidden)))
        sums = ("rows", "persons", "events", "event_sum", "exposure_sum", "deviance", "log_likelihood")
        return result.model_copy(update={**dict.fromkeys(sums), "problems": [problem, *result.problems]})

    def _left_out(self, rows: Rows) -> NDArray[np.bool_]:
        """Return the mask of the subgroups that a site leaves out. If nothing would remain, it refuses instead."""
        if _LEFT_OUT not in rows.cache:
            left_out = np.zeros(level_count(self._by), np.bool_)
            if not self.analysis.masked and self.spec.weights is None:
                complete = rows.complete(*self.analysis.required)
                sums = count_cells(self._model, replace(rows, cache={"used": complete}))
                small = self._subgroups_with(SmallCells(self._model, sums, self.min_count, of_outcomes=False))
                if not small[rows[self._by.name][complete].astype(np.intp)].all():
                    left_out = small
            rows.cache[_LEFT_OUT] = left_out
        return np.asarray(rows.cache[_LEFT_OUT])

    def _subgroups_with(self, small: SmallCells) -> NDArray[np.bool_]:
        coding = Coding(self._model.design, {}, has_intercept=self._model.has_intercept)
        arms = range(level_count(self._of))
        levels = range(level_count(self._by))
        return np.array([small.among({self._of.name: arms, self._by.name: [level]}, coding) for level in levels])


def _further_subgroup(counts: Counts, left_out: NDArray[np.bool_], min_count: int) -> NDArray[np.bool_]:
    """Return a mask of the last subgroup with a large count, or of none if the small counts are large together.

    The choice ignores what else a model withholds, so that all models with these counts withhold the same subgroup.
    Otherwise, each would show the one that another withholds. The counts of `left_out` subgroups are lower bounds.
    """
    further = np.zeros_like(left_out)
    small = is_small(np.maximum(counts, left_out), min_count)
    if small.any() and counts[small & ~left_out].sum() < min_count:
        further[np.flatnonzero(counts >= min_count)[-1:]] = True
    return further
