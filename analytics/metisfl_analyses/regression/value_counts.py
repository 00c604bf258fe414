"""The rows and the events of each value of a model's categories, as a forest plot shows them.

A column has exact counts for all of its values or for none, because the totals are known. Together with the
coefficients and their standard errors, the counts of a small model also determine those of its other columns, and the
cross tables of its columns. Such a model therefore has only exact counts or only rounded ones.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import combinations
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.disclosure.counts import is_small, rounded_count
from metisfl.extensions.analysis import Arrays
from metisfl.spec.table import ColumnSpec
from metisfl_analyses.built_in import Counts, Floats

_EQUATIONS_PER_TERM = 2
"""The number of equations that each term gives a reader of the result: its coefficient and its standard error."""

_FEW_VALUES = 3
_CELLS = 9


class ColumnCounts(NamedTuple):
    """One column's counts, in the order of its values. Those that are unknown or withheld are None."""

    rows: Sequence[int | None]
    events: Sequence[int | None]
    is_rounded: bool = False

    def fields(self, index: int, reference: int) -> dict[str, int | None]:
        """Return the counts of rows and events of a category's value and of its reference value, as fields of
        `Term`."""
        return {
            "rows": self.rows[index],
            "events": self.events[index],
            "reference_rows": self.rows[reference],
            "reference_events": self.events[reference],
            "counts_rounded": self.is_rounded or None,
        }

    def rounded(self, cells: Counts, of_few_sites: NDArray[np.bool_], min_count: int) -> ColumnCounts:
        """Return rounded counts, with the small ones hidden, for a column whose exact counts may not be shown.

        `cells` and `of_few_sites` are the column's parts of `by_value` and of its mask.
        """
        small = is_small(cells, min_count)
        if (of_few_sites & ~small).any():
            return ColumnCounts([None] * len(self.rows), [None] * len(self.rows))
        rows = _rounded(self.rows, is_small(cells.sum(axis=0), min_count) | of_few_sites.all(axis=0))
        return ColumnCounts(rows, _rounded(self.events, small[0] | small[1]), is_rounded=True)


@dataclass(frozen=True)
class ValueCounts:
    """Counts the rows and events for each value of `columns`.

    The result has no counts for numeric columns. A numeric column with few values is still checked like a category,
    however its values are coded.
    """

    columns: list[ColumnSpec]

    def contribute(
        self, values: list[Floats], outcome: Floats, min_count: int, *, is_count: bool
    ) -> dict[str, NDArray[Any]]:
        """Return a site's counts. `by_value` has the shape (2, values of all columns): rows with outcome 0, and others.

        The numbers among `values` are centred and scaled. `is_count` says that an outcome can be more than one event.
        """
        levels = []
        for column, column_values in zip(self.columns, values, strict=True):
            levels.append(_cells(column_values, min_count) if column.is_number else column_values.astype(np.intp))
        widths = self._widths

        def totals(weights: NDArray[Any]) -> Floats:
            pairs = zip(levels, widths, strict=True)
            return np.concatenate(
                [np.bincount(level_of_row, weights, width) for level_of_row, width in pairs], dtype=np.float64
            )

        sums: dict[str, NDArray[Any]] = {"by_value": np.array([totals(outcome == 0), totals(outcome != 0)], np.int64)}
        for a, b in self._pairs:
            sums[f"cross{a},{b}"] = np.bincount(levels[a] * widths[b] + levels[b], minlength=widths[a] * widths[b])
        if is_count:
            sums["sum_by_value"] = totals(outcome)
        return sums

    def withheld(
        self, totals: Arrays, min_count: int, of_few_sites: NDArray[np.bool_], told: tuple[bool, bool]
    ) -> set[str]:
        """Return the names of the categories whose exact counts must be withheld.

        `of_few_sites` marks the cells of `by_value` to which too few sites contribute. `told` says, for rows without
        and with an event, whether the result reveals their counts.
        """
        cells = totals["by_value"]
        shows_few = np.asarray((is_small(cells, min_count) | of_few_sites)[list(told)].any(axis=0))

        # A numeric column counts as discrete unless half of its rows are in its last cell; see `_cells`.
        is_discrete = [
            not column.is_number or 2 * counts[-1] < counts.sum()
            for column, counts in zip(self.columns, self.split(cells.sum(axis=0)), strict=True)
        ]
        revealing = {
            column.name
            for column, column_shows_few, is_judged in zip(
                self.columns, self.split(shows_few), is_discrete, strict=True
            )
            if is_judged and column_shows_few.any()
        }

        cross_tables = (totals[f"cross{a},{b}"] for a, b in self._pairs if is_discrete[a] and is_discrete[b])
        withholds_all = self._is_small_model and (
            bool(revealing) or any(is_small(table, min_count).any() for table in cross_tables)
        )
        return {column.name for column in self.columns if column.values and (withholds_all or column.name in revealing)}

    def counted(self, totals: Arrays, *, with_events: bool) -> Iterator[tuple[str, ColumnCounts]]:
        """Yield each column's name and counts. Sums of events that are not whole numbers are left out."""
        cells = totals["by_value"]
        events = totals.get("sum_by_value", cells[1])
        with_events &= bool((events == events.round()).all())
        by_column = zip(self.columns, self.split(cells.sum(axis=0)), self.split(events), strict=True)
        for column, rows, column_events in by_column:
            counted = ColumnCounts(rows.tolist(), list(map(int, column_events)) if with_events else [None] * len(rows))
            yield column.name, counted

    @property
    def _widths(self) -> list[int]:
        """The number of cells in which each column is counted."""
        return [len(column.values or ()) or _CELLS for column in self.columns]

    @property
    def _is_small_model(self) -> bool:
        """Whether the model is so small that its cross tables could be solved from its result.

        That is the case if the result has at least as many numbers as there are products of terms of different columns.
        """
        # A numeric column has one term, like a category with two values.
        terms = np.array([len(column.values or "01") - 1 for column in self.columns])
        products = (terms.sum() ** 2 - terms @ terms) // 2
        equations = _EQUATIONS_PER_TERM * (terms.sum() + 1)  # The intercept is a term too.
        return bool(products <= equations)

    @property
    def _pairs(self) -> list[tuple[int, int]]:
        """The pairs of columns, as indices, whose cross tables are checked. Only a small model has any."""
        return list(combinations(range(len(self.columns)), 2)) if self._is_small_model else []

    def split(self, counts: NDArray[Any]) -> list[NDArray[Any]]:
        """Split an array whose last axis has the cells of all columns into one array for each column."""
        return np.split(counts, np.cumsum(self._widths)[:-1], axis=-1)


def _rounded(counts: Sequence[int | None], hidden: NDArray[np.bool_]) -> list[int | None]:
    """Round the counts, and replace the hidden ones by None."""
    shown_counts: list[int | None] = []
    for count, is_hidden in zip(counts, hidden, strict=True):
        shown_counts.append(None if is_hidden or count is None else rounded_count(count))
    return shown_counts


def _cells(scaled: Floats, min_count: int) -> NDArray[np.intp]:
    """Return the cell of each value of a scaled number, whose two or three values differ by about 1.

    If the site has more values, or a few rows, all are in the last cell, so that the controller gets no histogram.
    """
    if len(scaled) < min_count or len(np.unique(scaled)) > _FEW_VALUES:
        return np.full(len(scaled), _CELLS - 1, np.intp)
    return np.asarray(np.floor(scaled + _CELLS // 2).clip(0, _CELLS - 2), np.intp)
