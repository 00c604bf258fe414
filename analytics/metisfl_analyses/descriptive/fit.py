"""Computes the counts, means and standard deviations of a baseline table. It applies no disclosure thresholds."""

from dataclasses import dataclass
from functools import cached_property
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.extensions.analysis import Arrays, Question, Rows
from metisfl.spec.table import ColumnSpec
from metisfl_analyses.built_in import (
    CODES,
    Counts,
    Floats,
    RowReader,
    level_count,
)
from metisfl_analyses.descriptive.stages import Summing

type Mask = NDArray[np.bool_]


@dataclass(frozen=True)
class CellMoments:
    """The means and standard deviations of a table, with the shape (numeric columns, groups).

    Only the `wanted` cells have values.
    """

    wanted: Mask
    means: Floats
    deviations: Floats


class TableSums:
    """Computes the sums of a baseline table.

    The counts of a column have the shape (groups, values + 1), with the missing values last. The values of a numeric
    column are its CODES and "any other".
    """

    def __init__(self, reader: RowReader) -> None:
        self.reader = reader
        self.spec = reader.spec

    @cached_property
    def numbers(self) -> list[ColumnSpec]:
        return [column for column in self.reader.variables if column.is_number]

    @cached_property
    def ranked(self) -> list[ColumnSpec]:
        """The numeric columns for which the analysis asks for medians and quartiles."""
        return [column for column in self.numbers if column.name in (self.spec.medians or ())]

    def counts(self, rows: Rows) -> dict[str, Any]:
        """Return a site's group sizes, its number of omitted rows, and the counts of each column in each group."""
        group = self.reader.group_of(rows)
        group_count = len(self.reader.groups)
        if "counts" not in rows.cache:
            rows.cache["counts"] = {
                "sizes": np.bincount(group, minlength=group_count),
                "left_out": self.reader.left_out(rows),
                **{f"counts{i}": self._count(rows, column, group) for i, column in enumerate(self.reader.variables)},
            }
        return dict(rows.cache["counts"])

    def counts_by_column(self, totals: Arrays) -> dict[str, Counts]:
        return {column.name: totals[f"counts{i}"] for i, column in enumerate(self.reader.variables)}

    def power_sums(self, rows: Rows, stage: Summing) -> Floats:
        """Return the sums and the sums of squares of the centred values, with 0 for cells that are not wanted.

        The result has the shape (2, numeric columns, groups).
        """
        group = self.reader.group_of(rows)
        group_count = len(self.reader.groups)
        moments = np.zeros((2, *stage.wanted.shape))
        for index, column in enumerate(self.numbers):
            values = np.nan_to_num(self.reader.values(rows, column.name) - stage.centres[index][group])
            moments[:, index] = [np.bincount(group, summands, group_count) for summands in (values, values * values)]
        return moments * stage.wanted

    def moments(self, question: Question, totals: Arrays, wanted: Mask) -> Question | CellMoments:
        """Return the means and standard deviations of the `wanted` cells, or the next question if sums are still
        needed.

        If a deviation is too small beside its mean for float64, the sums are requested once more, centred near the
        means.
        """
        counts = self.counts_by_column(totals)
        shape = wanted.shape
        if wanted.any() and "wanted" not in question:
            return question.replace(wanted=wanted, centres=np.zeros(shape))

        present = np.array([counts[column.name][:, :-1].sum(axis=1) for column in self.numbers]).reshape(shape)
        sums, squares = totals.get("moments", np.zeros((2, *shape)))
        shifts = sums / np.maximum(present, 1)
        means = question.get("centres", 0) + shifts
        centred_squares = np.maximum(squares - sums * shifts, 0)

        loses_precision = centred_squares < 1e-5 * squares
        if loses_precision.any() and "centred" not in question:
            rough_deviations = np.sqrt(centred_squares / np.maximum(present, 1))
            least_step = rough_deviations + 1e-7 * np.abs(means) + 1e-300  # It must be positive for the logarithm.
            # Sites see the centres, so they have too few digits to show a hidden count.
            step = 2.0 ** np.ceil(np.log2(least_step))
            return question.replace(centres=np.round(means / step) * step * loses_precision, centred=1)
        deviations = np.sqrt(centred_squares / np.maximum(present - 1, 1))
        return CellMoments(wanted, means, deviations)

    def by_group(self, rows: Rows, column: ColumnSpec) -> list[Floats]:
        """Return a column's values that are not missing, for each group."""
        values = self.reader.values(rows, column.name)
        present = ~np.isnan(values)
        group = self.reader.group_of(rows)[present]
        ends = np.bincount(group, minlength=len(self.reader.groups)).cumsum()
        return np.split(values[present][group.argsort(kind="stable")], ends[:-1])

    def by_column(self, cells: NDArray[np.bool_]) -> dict[str, NDArray[np.bool_]]:
        """Split a mask of shape (groups, values of all columns) into one mask for each column, by name."""
        ends = np.cumsum([level_count(column) for column in self.reader.variables], dtype=np.intp)
        names = [column.name for column in self.reader.variables]
        return dict(zip(names, np.split(cells, ends, axis=1), strict=False))

    def _count(self, rows: Rows, column: ColumnSpec, group: NDArray[np.intp]) -> Counts:
        """Count a column's values in each group.

        The result has the shape (groups, values + 1), with the missing values last.
        """
        values = self.reader.values(rows, column.name)
        width = len(column.values or (*CODES, "other")) + 1
        levels = np.where(np.isin(values, CODES), values, len(CODES)) if column.is_number else values
        index_in_group = np.where(np.isnan(values), width - 1, levels).astype(np.intp)
        cells = group * width + index_in_group
        return np.bincount(cells, minlength=len(self.reader.groups) * width).reshape(-1, width)


def parts_of(column: ColumnSpec, counts: Counts) -> Counts:
    """Return a column's counts as the table shows them, with the missing values last.

    A numeric column has a single count for all values that are present.
    """
    return np.column_stack([counts[:, :-1].sum(axis=1), counts[:, -1]]) if column.is_number else counts
