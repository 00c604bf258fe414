"""Decides whether trees may be grown, and at which values they may split."""

import math

import numpy as np
from numpy.typing import ArrayLike

from metisfl.api.analyses import Problem, ProblemReason
from metisfl.disclosure import values as rules
from metisfl.disclosure.sites import varies
from metisfl.extensions.analysis import Arrays, Question, Rows, refuse_small
from metisfl.spec.analyses import Family
from metisfl_analyses.built_in import (
    BuiltIn,
    Counts,
    DisclosureRules,
    Floats,
    counts_sites,
    level_count,
    power_sums,
    presence,
    rough_scale,
    variation,
    without,
)
from metisfl_analyses.trees import bins, grid_search
from metisfl_analyses.trees.fit import Booster
from metisfl_analyses.trees.forest import Forest, SplitRule
from metisfl_analyses.trees.histograms import FINEST_UNIT


class TreesAdmission(DisclosureRules):
    def __init__(self, analysis: BuiltIn, booster: Booster) -> None:
        super().__init__(analysis)
        self.booster = booster

    def check(self, rows: Rows, min_count: int) -> None:
        """Check a site's own rows if its answers are not masked.

        Raises AnalysisError if it has only a few training rows, or only a few held-out rows.
        """
        if not self.analysis.masked:
            refuse_small(np.bincount(self.booster.held_out(rows)), min_count, "training rows, or held-out rows")

    def begin(self, question: Question, totals: Arrays) -> Question | Problem:
        """Return the first question with grids, or why no trees may be grown.

        `counts` and `moments` have a line for the outcome, and then one for each feature. A line of `counts` has the
        number of values, and then the number that equal each of CODES.
        """
        training_rows = int(totals["training"])
        outcome_codes = totals["counts"][0, 1:]
        min_count = self.min_count
        if training_rows < 2 * min_count:
            return self.analysis.too_few_rows(2 * min_count)

        is_binary = outcome_codes[:2].sum() == training_rows
        is_logistic = self.spec.family is not Family.GAUSSIAN and is_binary
        is_nearly_constant = self.analysis.small(training_rows - outcome_codes).any()
        lacks_a_class = is_logistic and not outcome_codes[:2].all()
        if is_nearly_constant or lacks_a_class:
            message = (
                f"all or nearly all training rows have the same value of '{self.booster.outcome}', so no trees were "
                "grown"
            )
            return Problem(reason=ProblemReason.TOO_FEW_EVENTS, message=message)

        outcome_grid, *feature_grids = map(self._first_grid, totals["counts"], totals["moments"], strict=True)
        _, outcome_scale = outcome_grid
        mean = float(totals["moments"][0, 0]) / training_rows
        if min_count > 1 and not is_logistic:
            # Round the mean, because the model contains it. Its exact digits could reveal an outcome that is not a
            # multiple of the same unit as the others.
            step = 2.0 ** math.floor(math.log2(outcome_scale / math.sqrt(training_rows)))
            mean = round(mean / step) * step

        # No value is more than √training_rows deviations from the mean. The total of a cell stays below 2⁵⁰.
        bound = 1.0 if is_logistic else 2.0 ** math.ceil(math.log2(2 * math.sqrt(training_rows)))
        unit = min(FINEST_UNIT, 2.0 ** math.floor(math.log2(2**48 / training_rows / bound)))
        outcome = (mean, 1.0 if is_logistic else outcome_scale)

        # A feature with only CODES needs no search for a grid. It gets the unit scale if a few typos have inflated its
        # own, which would merge its codes.
        feature_counts = totals["counts"][1:]
        values_besides_codes = feature_counts[:, 0] - feature_counts[:, 1:].sum(axis=1)
        searched = values_besides_codes >= min_count
        grids = []
        for (centre, scale), is_searched in zip(feature_grids, searched, strict=True):
            grids.append((centre, scale) if is_searched or scale <= 1 else (0.0, 1.0))
        setting = {"binary": is_binary, "logistic": is_logistic, "outcome": outcome, "rounding": (bound, unit)}
        return question.replace(grids=grids, **setting, **grid_search.start(searched))

    def _first_grid(self, counts: Counts, moments: Floats) -> tuple[float, float]:
        """Return a column's centre and scale, unless these would show a few values or a few exceptions."""
        besides_commonest_code = counts[0] - counts[1:].max()
        if besides_commonest_code < self.min_count:
            return 0.0, 1.0
        return rough_scale(int(counts[0]), moments)

    def choose_cuts(self, question: Question, totals: Arrays) -> Question | Problem:
        """Advance the search for each feature's cuts, and return the next question or why no trees may be grown.

        Once the cuts are chosen, the question is that for the root of the first tree.
        """
        if problem := self.shows_outcomes(question, totals):
            return problem

        question = grid_search.advance(question, totals["cells"], self.booster.most_cuts, self.min_count)
        is_still_searching = "cuts" not in question
        if is_still_searching:
            return question

        # With the array `sides`, sites are first asked on which sides of each cut they have rows.
        request_for_sides = {"sides": 1} if counts_sites(question) else {}
        empty_tree = Forest.empty(self.spec.depth)
        return question.replace(level=0, **empty_tree.arrays, **request_for_sides)

    def split_rule(self, question: Question) -> SplitRule:
        return SplitRule(self.min_count, question.get("tied", np.zeros(len(self.booster.features), np.bool_)))

    def spread(self, rows: Rows, question: Question) -> dict[str, ArrayLike]:
        """Return a site's histogram and power sums of the outcome in the training rows, for `shows_outcomes` to
        check.
        """
        mean, scale = question.checked("outcome", (2,), -1e25, 1e25).tolist()
        values = (self.booster.targets(rows)[~self.booster.held_out(rows)] - mean) / max(scale, 1e-30)
        cells = rules.histogram(values)
        site_flags = variation(question, cells, varies(values))
        return self.booster.counts(rows) | site_flags | {"outcomes": cells, "powers": power_sums(values)}

    def shows_outcomes(self, question: Question, totals: Arrays) -> Problem | None:
        """Return the problem if trees would reveal the outcomes of a few rows or sites, and otherwise None."""
        min_count = self.min_count
        if are_dominated(self.min_count, totals["outcomes"], totals["powers"]):
            message = (
                f"fewer than {min_count} training rows make up nearly all of the variance of "
                f"'{self.booster.outcome}', so no trees were grown: they would show these values; correct or "
                "transform extreme values"
            )
            return Problem(reason=ProblemReason.FEW_ROWS_DOMINATE, message=message, terms=[self.booster.outcome])
        if self.analysis.varies_at_few_sites(question, totals):
            return self.analysis.few_sites(
                question, "no trees were grown", f"some values of '{self.booster.outcome}'", [self.booster.outcome]
            )
        return None

    def sides(self, rows: Rows, question: Question) -> dict[str, ArrayLike]:
        """Return a site's flags for the check of the cuts, and its count of missing values in each feature.

        The flags say whether it has training rows on each side of each cut, and rows without and with a value of each
        feature.
        """
        cuts = self.booster.cuts(question)
        training = ~self.booster.held_out(rows)
        sides = np.zeros((2, *cuts.shape), np.bool_)
        missing_and_present = np.zeros((2, len(cuts)), np.int64)
        for index, cells in enumerate(self.booster.cells(rows, question)):
            present = cells[training & (cells <= bins.EDGES)]
            missing_and_present[:, index] = training.sum() - len(present), len(present)
            if len(present):
                sides[:, index] = present.min() <= cuts[index], present.max() > cuts[index]
        return {"missing": missing_and_present[0], **presence(question, sides=sides, filled=missing_and_present)}

    def with_cuts_of_many_sites(self, question: Question, totals: Arrays) -> Question:
        """Return the question without the cuts that have too few sites on one side.

        If one value of a category loses its cut, all its values do, because that value's rows are exactly those that
        have none of the others.
        """
        cuts = question["cuts"]
        is_cut = cuts < bins.EDGES  # The other entries are padding.
        dropped = self.analysis.of_few_sites(question, totals, "sides").any(axis=0) & is_cut

        # A column has one feature, or one for each value if it is a category.
        column_ends = np.cumsum([level_count(column) for column in self.analysis.variables])
        unused = []
        for column, column_dropped, column_cuts in zip(
            self.analysis.variables, np.split(dropped, column_ends), np.split(cuts, column_ends), strict=False
        ):
            if not column.is_number:
                column_dropped |= column_dropped.any()  # This is a view, so `dropped` changes too.
            loses_all_cuts = column_dropped.any() and (column_dropped | (column_cuts == bins.EDGES)).all()
            unused.append(loses_all_cuts)

        kept_cuts = [
            feature_cuts[~is_dropped & (feature_cuts < bins.EDGES)].tolist()
            for feature_cuts, is_dropped in zip(cuts, dropped, strict=True)
        ]

        # A split by missing values has no threshold. A few missing values follow the majority anyway.
        filled_at_few = self.analysis.of_few_sites(question, totals, "filled").any(axis=0)
        tied = filled_at_few & (totals["missing"] >= self.min_count)
        return without(question, "sides").replace(cuts=bins.padded(kept_cuts), unused=unused, tied=tied)


def are_dominated(min_count: int, cells: Counts, powers: Floats) -> bool:
    """Return whether a few rows dominate the variance of the outcomes that have this histogram and these
    `power_sums`.
    """
    return bool(rules.exceptions(cells, rules.squares_of(int(cells.sum()), powers), min_count))
