"""Decides which cells of a baseline table may have moments and quartiles."""

from collections.abc import Mapping

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.disclosure import values as rules
from metisfl.disclosure.sites import varies
from metisfl.extensions.analysis import Arrays, Question, Rows, refuse_small
from metisfl_analyses.built_in import (
    BuiltIn,
    Counts,
    DisclosureRules,
    counts_sites,
    level_count,
    power_sums,
    presence,
    variation,
    without,
)
from metisfl_analyses.descriptive import quartiles
from metisfl_analyses.descriptive.fit import CellMoments, Mask, TableSums, parts_of
from metisfl_analyses.descriptive.stages import Ranking, ReviewingCells

_HISTOGRAMS = 1200
"""The number of histograms that fit into an answer."""

SHOWN, FEW_ROWS, FEW_SITES = range(3)
"""The values of a question's `verdicts`, which say for each numeric column and group whether its moments may be
shown.
"""


class DescriptiveAdmission(DisclosureRules):
    def __init__(self, analysis: BuiltIn, sums: TableSums) -> None:
        super().__init__(analysis)
        self.sums = sums

    def check(self, rows: Rows, min_count: int) -> None:
        """Check a site's own rows if its answers are not masked.

        Raises AnalysisError if a group has a small number of rows, or of values in a numeric column.
        """
        if not self.analysis.masked:
            group = self.analysis.group_of(rows)
            refuse_small(np.bincount(group), min_count, f"rows in a group of '{self.spec.by}'")
            for column in self.sums.numbers:
                present = ~np.isnan(self.analysis.values(rows, column.name))
                refuse_small(np.bincount(group[present]), min_count, f"values of '{column.name}' in a group")

    def survey(self, rows: Rows, question: Question) -> dict[str, ArrayLike]:
        """Return a site's flags for the first sum: the cells of the table to which it contributes, and its suspects.

        A suspect is a numeric column in a group whose moments might reveal a few rows or sites.
        """
        counts = self.sums.counts(rows)
        min_count = self.min_count
        counts_without_missing = [
            parts_of(column, counts[f"counts{i}"])[:, :-1] for i, column in enumerate(self.analysis.variables)
        ]
        suspects = [
            rules.is_suspect(values, min_count, counts_sites=counts_sites(question))
            for column in self.sums.numbers
            for values in self.sums.by_group(rows, column)
        ]
        group_count = len(self.analysis.groups)
        cells = np.hstack([np.zeros((group_count, 0)), *counts_without_missing])
        return {
            **presence(question, groups=counts["sizes"], cells=cells),
            "suspects": np.array(suspects, np.bool_).reshape(len(self.sums.numbers), group_count),
        }

    def surveyed(self, question: Question, totals: Arrays) -> dict[str, ArrayLike]:
        """Return the arrays that later questions carry from the first total: the first verdicts, and the suspects.

        `few` and `few_groups` mark the cells and the groups to which too few sites contribute.
        """
        group_count = len(self.analysis.groups)
        shape = (len(self.sums.numbers), group_count)
        cells_per_group = sum(map(level_count, self.analysis.variables))
        at_few_sites = np.broadcast_to(
            self.analysis.of_few_sites(question, totals, "cells"), (group_count, cells_per_group)
        )
        numbers_at_few_sites = np.array(
            [self.sums.by_column(at_few_sites)[column.name][:, 0] for column in self.sums.numbers]
        ).reshape(shape)
        has_rules = self.min_count > 1 or counts_sites(question)
        return {
            "few": at_few_sites,
            "few_groups": np.broadcast_to(self.analysis.of_few_sites(question, totals, "groups"), group_count),
            "verdicts": np.where(numbers_at_few_sites, FEW_SITES, SHOWN).astype(np.int8),
            "suspects": (totals["suspects"] > 0) & has_rules,
        }

    def wanted(self, question: Question, counts: Mapping[str, Counts]) -> Mask:
        """Return a mask of shape (numeric columns, groups) for the cells whose moments may be summed."""
        verdicts = question["verdicts"]
        allowed = np.array([self._may_describe(counts[column.name]) for column in self.sums.numbers], np.bool_)
        return np.asarray(allowed.reshape(verdicts.shape) & (verdicts == SHOWN))

    def review(self, question: Question, moments: CellMoments) -> Question | None:
        """Return the question that asks for histograms of the suspect cells, or None if no suspect is left."""
        is_varying = moments.deviations > 1e-15 * np.abs(moments.means)  # Anything less is a rounding error.
        suspects = question["suspects"] & moments.wanted & is_varying
        if not suspects.any():
            return None

        # Sites see the scales and origins, so these are rounded: to a power of two, and to a multiple of the scale.
        scales = 2.0 ** np.round(np.log2(np.where(suspects, moments.deviations, 1)))
        origins = np.round(moments.means / scales) * scales * suspects
        return question.replace(suspects=suspects, scales=scales, origins=origins)

    def histograms(self, rows: Rows, question: Question, stage: ReviewingCells) -> dict[str, ArrayLike]:
        """Return a site's histograms and power sums for as many of the suspect cells as fit into one answer."""
        suspect_places = np.argwhere(stage.suspects)[:_HISTOGRAMS]
        cells = np.zeros((len(suspect_places), rules.CELLS), np.int64)
        powers = np.zeros((len(suspect_places), 2))
        varying = np.zeros(len(suspect_places), np.bool_)
        for column_index in np.unique(suspect_places[:, 0]):
            by_group = self.sums.by_group(rows, self.sums.numbers[column_index])
            for index in np.flatnonzero(suspect_places[:, 0] == column_index):
                place = tuple(suspect_places[index])
                values = (by_group[place[1]] - stage.origins[place]) / stage.scales[place]
                cells[index] = rules.histogram(values)
                powers[index] = power_sums(values)
                varying[index] = varies(values)
        site_flags = variation(question, cells, varying) | presence(question, values=cells)
        return {"cells": cells, "powers": powers, **site_flags}

    def judge(self, question: Question, totals: Arrays) -> Question:
        """Return the question with the verdicts on the suspects whose histograms were summed."""
        suspects = question["suspects"].copy()
        verdicts = question["verdicts"].copy()
        varies_at_few_sites = np.broadcast_to(self.analysis.varies_at_few_sites(question, totals), len(totals["cells"]))
        value_at_few_sites = np.broadcast_to(
            self.analysis.of_few_sites(question, totals, "values"), totals["cells"].shape
        )
        for index, place in enumerate(map(tuple, np.argwhere(suspects)[:_HISTOGRAMS])):
            cells = totals["cells"][index]
            suspects[place] = False
            squares = rules.squares_of(cells.sum(), totals["powers"][index])
            if rules.shows_few_rows(cells, squares, self.min_count) or rules.has_outlier(
                cells, squares, self.min_count
            ):
                verdicts[place] = FEW_ROWS
            elif varies_at_few_sites[index] or (rules.is_solvable(cells) and value_at_few_sites[index].any()):
                verdicts[place] = FEW_SITES
        if not suspects.any():
            question = without(question, "scales", "origins")
        return question.replace(suspects=suspects, verdicts=verdicts)

    def fine_histograms(self, rows: Rows, question: Question, stage: Ranking) -> dict[str, ArrayLike]:
        """Return a site's histograms for the search for quartiles, for each group and for all groups together."""
        searched = stage.searched
        grids = stage.grids
        shape = stage.searched.shape
        cells = np.zeros((*shape, quartiles.CELLS), np.int64)
        varying = np.zeros(shape, np.bool_)
        for number, column in enumerate(self.sums.ranked):
            by_group = self.sums.by_group(rows, column)
            for group, values in enumerate([*by_group, np.concatenate(by_group)]):
                if searched[number, group]:
                    cells[number, group] = quartiles.histogram(values, grids[number, group])
                    varying[number, group] = varies(values)
        return {"cells": cells, **variation(question, cells, varying)}

    def search(self, question: Question, totals: Arrays, counts: Mapping[str, Counts]) -> Question:
        """Return the next question in the search for quartiles, which refines each grid until it is fine enough.

        The last question has the array `quartiles`, with NaN for those that are withheld.
        """
        parts = np.array([parts_of(column, counts[column.name]) for column in self.sums.ranked])
        present, missing = parts.transpose(2, 0, 1)  # Each has the shape (ranked columns, groups).
        if "searched" not in question:
            return self._start_search(question, present)

        searched = question["searched"]
        cells = totals["cells"]
        grids = question["grids"].copy()
        if "skewed" not in question:  # It is decided once, on the first grids.
            question = question.replace(skewed=searched & np.apply_along_axis(quartiles.differ_in_scale, -1, cells))
        for place in map(tuple, np.argwhere(searched)):
            grids[place] = quartiles.finer(cells[place], grids[place])
        if (grids != question["grids"]).any():
            return question.replace(grids=grids)

        # No grid has changed, so the search is over. The last group of each mask is the total.
        at_few_sites = searched & self.analysis.varies_at_few_sites(question, totals)
        has_count = _with_total(~self.analysis.small(missing), np.ones_like(present))
        shown_groups = (searched & ~at_few_sites)[:, :-1]
        shown = _with_total(shown_groups, present) & ~at_few_sites
        results = np.full((*shown.shape, 4), np.nan)
        for place in map(tuple, np.argwhere(shown)):
            results[place] = quartiles.of(cells[place], grids[place], self.min_count, shows_count=has_count[place])
        return without(question, "searched", "grids").replace(quartiles=results, ranks_of_few=at_few_sites.any(axis=1))

    def _start_search(self, question: Question, present: Counts) -> Question:
        """Return the first question in the search for quartiles, which covers the cells with enough rows and sites.

        `present` has the number of values, with the shape (ranked columns, groups).
        """
        at_few_sites = np.array(
            [self.sums.by_column(question["few"])[column.name][:, 0] for column in self.sums.ranked]
        )
        may_search = (present >= self.min_count) & ~at_few_sites & ~question["few_groups"]
        searched = _with_total(may_search, present)
        return question.replace(searched=searched, grids=np.zeros((*searched.shape, 2)))

    def _may_describe(self, counts: Counts) -> NDArray[np.bool_]:
        """Return a mask of the groups whose mean and standard deviation would not reveal a small count.

        If a column has no other values than CODES, its moments reveal the count of each code.
        """
        # For each group, `counts` has the count of each of CODES, of all other values, and of missing values.
        codes = counts[:, :-2]
        others = counts[:, -2:-1]
        present = counts[:, :-1].sum(axis=1, keepdims=True)

        few_differ_from_code = self.analysis.small(present - codes)
        code_is_rare = self.analysis.small(codes) & (others == 0)
        is_revealing = few_differ_from_code | code_is_rare
        return np.asarray((present[:, 0] >= self.min_count) & ~is_revealing.any(axis=1))


def _with_total(shown: Mask, present: Counts) -> Mask:
    """Append a column for the total of all groups to the mask `shown`.

    The total is only shown if every group with values is, because subtraction would otherwise reveal a hidden group.
    """
    hides_no_values = (shown | (present == 0)).all(axis=1)
    shows_total = hides_no_values & shown.any(axis=1)
    return np.column_stack([shown, shows_total])
