"""A baseline table before and after weighting. One more sum has the weighted moments of the cells that are shown."""

import math
from collections.abc import Mapping

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.api.analyses import Cell, Characteristic, Group, Problem, ProblemReason, TableResult
from metisfl.disclosure import values as rules
from metisfl.disclosure.counts import hidden_parts
from metisfl.extensions.analysis import Arrays, Question, Rows, refuse_small
from metisfl.spec.analyses import Errors, Estimand
from metisfl_analyses.built_in import Floats, effective_rows, listed, power_sums
from metisfl_analyses.descriptive.across_groups import standardised_difference
from metisfl_analyses.descriptive.baseline import Table


class WeightedTable(Table):
    """A baseline table that also has weighted cells.

    The question's `weighed` has the shape (2, numbers, groups): the means and deviations that the table shows, with a
    deviation of -1 for the others.

    As the balance of a model with clustered errors, it adds the weights of each person before it judges them.
    """

    def check(self, rows: Rows, min_count: int) -> None:
        super().check(rows, min_count)
        if not self.masked:
            refuse_small(effective_rows(self._weight_sums(rows, 0, 1)), min_count, "effective rows in a group")

    def contribute(self, rows: Rows, question: Question) -> Mapping[str, ArrayLike]:
        """Return a site's sums for the unweighted table, and also the weighted sums once the question has `weighed`."""
        sums = dict(super().contribute(rows, question))
        if "weighed" not in question:
            return sums

        shape = (len(self.sums.numbers), len(self.groups))
        means, deviations = question.checked("weighed", (2, *shape))
        group = self.group_of(rows)
        weights = self.weights(rows)
        # For the weights w and the standardised values z, the moments are Σw, Σw², Σwz, Σ(wz)² and Σwz².
        moments = np.zeros((*shape, 5))
        cells = np.zeros((*shape, rules.CELLS), np.int64)
        for column_index, column in enumerate(self.sums.numbers):
            values = self.values(rows, column.name)
            for group_index in np.flatnonzero(deviations[column_index] >= 0):
                chosen = (group == group_index) & ~np.isnan(values)
                row_weights = weights[chosen]
                scale = deviations[column_index, group_index] or 1
                standardised = (values[chosen] - means[column_index, group_index]) / scale
                person_weights, person_sums = (
                    self._sums_by_person(rows, chosen, summands)
                    for summands in (row_weights, row_weights * standardised)
                )
                moments[column_index, group_index] = (
                    *power_sums(person_weights),
                    *power_sums(person_sums),
                    row_weights @ (standardised * standardised),
                )
                cells[column_index, group_index] = rules.histogram(person_sums)

        for column in self.variables:
            if column.values:
                levels = np.nan_to_num(self.values(rows, column.name), nan=len(column.values)).astype(np.intp)
                sums[f"weights of {column.name}"] = self._weight_sums(rows, levels, len(column.values) + 1)
        return sums | {"weights": self._weight_sums(rows, 0, 1), "weighted_moments": moments, "weighted_cells": cells}

    def exact_step(self, question: Question, totals: Arrays) -> Question | TableResult:
        """Finish the unweighted table, ask for the weighted sums, and then return the table with its weighted cells."""
        result = super().exact_step(question, totals)
        if isinstance(result, Question):
            return result
        if "weighed" not in question:
            return question.replace(weighed=self._shown_moments(result))

        groups = self._weighted_groups(result.groups, totals)
        lines = []
        columns_with_hidden_cells = []
        for line in result.characteristics:
            cells = [Cell()] * len(groups)
            for group_index, group in enumerate(groups):
                if group.weight is not None:
                    cells[group_index] = self._weighted_cell(result, line, group_index, question, totals)
            pairs = zip(line.cells, cells, strict=True)
            if line.kind != "Missing" and any(
                unweighted.count and weighted == Cell() for unweighted, weighted in pairs
            ):
                columns_with_hidden_cells.append(line.column)
            difference = standardised_difference(line.model_copy(update={"cells": cells}), groups)
            lines.append(line.model_copy(update={"weighted_cells": cells, "weighted_difference": difference}))

        problems = list(result.problems)
        if names := list(dict.fromkeys(columns_with_hidden_cells)):
            message = (
                f"some weighted cells of {listed(names)} are hidden: fewer than {self.table.min_count} rows would "
                "dominate them"
            )
            # Overlap weights are below 1, so weights.max cannot lower them.
            if self.spec.weights and self.spec.weights.estimand is not Estimand.OVERLAP:
                message += f"; {self.spec.weights.advice('lower weights.max')}"
            problems.append(Problem(reason=ProblemReason.FEW_ROWS_DOMINATE, message=message, terms=names))
        return result.model_copy(update={"groups": groups, "characteristics": lines, "problems": problems})

    def _shown_moments(self, result: TableResult) -> Floats:
        """Return the means and standard deviations that the table shows exactly, as the question's array `weighed`."""
        cells = [cell for line in result.characteristics if line.kind == "Number" for cell in line.cells]
        moments = []
        for cell in cells:
            is_exact = cell.deviation is not None and not cell.rounded
            moments.append((cell.mean, cell.deviation) if is_exact else (0.0, -1.0))
        return np.array(moments).T.reshape(2, len(self.sums.numbers), len(self.groups))

    def _weighted_groups(self, groups: list[Group], totals: Arrays) -> list[Group]:
        """Return the groups, with the weight and the effective rows of those that have enough of these."""
        sums = totals["weights"][..., 0]
        weights, squares = sums
        weighted_groups = []
        for group, weight, square, size in zip(groups, weights, squares, effective_rows(sums), strict=True):
            if group.rows and size >= self.table.min_count:
                fields = {"weight": float(weight), "effective_rows": float(weight**2 / square)}
                weighted_groups.append(group.model_copy(update=fields))
            else:
                weighted_groups.append(group)
        return weighted_groups

    def _weighted_cell(
        self, result: TableResult, line: Characteristic, at: int, question: Question, totals: Arrays
    ) -> Cell:
        """Return the weighted cell of a line in the group with index `at`, or an empty cell if it has to be hidden."""
        column = self.declared[line.column]
        min_count = self.table.min_count
        if column.values:
            sums = totals[f"weights of {column.name}"][:, at]
            hidden = np.zeros(len(column.values) + 1, np.bool_)
            hidden_unweighted = [
                other_line.cells[at].count is None
                for other_line in result.characteristics
                if other_line.column == line.column
            ]
            hidden[: len(hidden_unweighted)] = hidden_unweighted
            effective_sizes = effective_rows(sums)
            if (self.small(effective_sizes) & ~hidden).any():
                hidden = hidden_parts(effective_sizes, min_count, hidden)
            level = -1 if line.value is None else column.values.index(line.value)  # Missing values come last.
            return Cell() if hidden[level] else Cell(percent=100 * sums[0, level] / sums[0].sum())

        # The column is numeric. `contribute` lists the five moments.
        column_index = self.sums.numbers.index(column)
        mean, deviation = question["weighed"][:, column_index, at]
        moments = totals["weighted_moments"][column_index, at]
        cells = totals["weighted_cells"][column_index, at]
        lacks_exact_moments = line.kind == "Missing" or deviation < 0
        if lacks_exact_moments or effective_rows(moments[:2]) < max(min_count, 2):
            return Cell()
        if rules.exceptions(cells, rules.squares_of(cells.sum(), moments[2:4]), min_count):
            return Cell()
        weight_sum, weight_squares, weighted_sum, _, weighted_squares = moments.tolist()
        # Austin and Stuart, Statistics in Medicine 34:3661, 2015.
        centred_squares = max(weighted_squares - weighted_sum * weighted_sum / weight_sum, 0)
        variance = centred_squares / (weight_sum - weight_squares / weight_sum)
        return Cell(mean=mean + deviation * weighted_sum / weight_sum, deviation=deviation * math.sqrt(variance))

    def _weight_sums(self, rows: Rows, levels: ArrayLike, width: int) -> Floats:
        """Return Σw and Σw² of each level in each group, with the shape (2, groups, width)."""
        cells = self.group_of(rows) * width + np.asarray(levels)
        weights = self.weights(rows)
        if (persons := self._person_indices(rows)) is not None:
            # Add up the weights of each person within each cell, before they are squared.
            cell_count = len(self.groups) * width
            pairs, pair_of_row = np.unique(persons * cell_count + cells, return_inverse=True)
            cells = pairs % cell_count
            weights = np.asarray(np.bincount(pair_of_row, weights), np.float64)
        sums = [np.bincount(cells, weights**power, len(self.groups) * width) for power in (1, 2)]
        return np.array(sums, np.float64).reshape(2, -1, width)

    def _person_indices(self, rows: Rows) -> NDArray[np.intp] | None:
        """Return the person of each used row as an index from 0, or None unless errors are clustered by person."""
        if self.spec.errors is not Errors.CLUSTERED or rows.persons is None:
            return None
        return np.unique(rows.persons[self.used(rows)], return_inverse=True)[1]

    def _sums_by_person(self, rows: Rows, chosen: NDArray[np.bool_], values: Floats) -> Floats:
        """Add up the `values` of the `chosen` used rows for each person."""
        if (persons := self._person_indices(rows)) is None:
            return values
        _, person_of_row = np.unique(persons[chosen], return_inverse=True)
        return np.asarray(np.bincount(person_of_row, values), np.float64)
