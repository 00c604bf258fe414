"""Turns the totals of the sums into statistics that can be shown: no count from 1 to below `minCount` appears in them,
or follows from them by subtraction. Small counts are merged with others, because a blank could be computed from the
total."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.api.statistics import Bin, CategoryCount, ColumnStatistics, StatisticsDocument
from metisfl.spec.table import ColumnSpec, TableSpec
from metisfl.tables.preparation import Columns
from metisfl.tables.questions import ColumnTotals, Histograms, Moments, Totals

PERCENTS = (5, 25, 50, 75, 95)
_MAX_BINS = 20


def statistics_of(
    table: TableSpec, totals: Totals, histograms: Histograms, cells: Mapping[str, NDArray[np.int64]]
) -> StatisticsDocument:
    """`cells`: the totals of `histograms`."""
    columns = []
    for column in table.columns:
        fields = _counts(column, totals.columns[column.name], table.min_count)
        if column.name in cells and cells[column.name].any():
            edges, counts = histograms.grids[column.name].edges, cells[column.name]
            hidden = totals.columns[column.name].missing if "missing" not in fields else 0
            fields["quantiles"] = _quantiles(edges, counts, table.min_count)
            fields["histogram"] = _bins(edges, counts, hidden, table.min_count)
        columns.append(ColumnStatistics(**fields))
    return StatisticsDocument(learners=totals.learners, rows=totals.rows, min_count=table.min_count, columns=columns)


def statistics_of_rows(table: TableSpec, columns: Columns, rows: NDArray[np.intp]) -> StatisticsDocument:
    """Those of a federation with one learner, without histograms."""
    totals = Moments().totals(table, Moments().answer(table, columns, rows))
    return statistics_of(table, totals, Histograms(grids={}), {})


def _counts(column: ColumnSpec, totals: ColumnTotals, min_count: int) -> dict[str, Any]:
    fields: dict[str, Any] = {"name": column.name, "learners": totals.learners}
    if not totals.count:
        return fields
    hides_missing = 0 < totals.missing < min_count
    if column.values is None:
        fields |= {"mean": totals.mean, "deviation": totals.deviation}
    else:
        fields["categories"] = _categories(column.values, totals.categories, totals.missing * hides_missing, min_count)
    return fields if hides_missing else fields | {"count": totals.count, "missing": totals.missing}


def _categories(values: Sequence[str], counts: Sequence[int], missing: int, min_count: int) -> list[CategoryCount]:
    """`missing`: the number of missing values if it must be hidden, otherwise 0."""
    merged, together = set(), missing
    for index in sorted(range(len(values)), key=counts.__getitem__):
        if counts[index] and (counts[index] < min_count or 0 < together < min_count):
            merged.add(index)
            together += counts[index]
    single = [CategoryCount(values=[values[i]], count=counts[i]) for i in range(len(values)) if i not in merged]
    if not merged:
        return single
    names = [values[index] for index in sorted(merged)]
    return [*single, CategoryCount(values=names, count=together, includes_missing=missing > 0)]


def _value_at(rank: float, edges: NDArray[np.float64], counts: NDArray[np.int64]) -> float:
    """The value with `rank` values below it, if they are spread evenly within each cell. A cell between empty ones
    gives a whole number if it contains one, as in a column of ages or counts."""
    below = np.cumsum(counts)
    bounds = np.concatenate([edges[:1], edges, edges[-1:]])
    cell = int(np.searchsorted(below, rank))
    lower, upper = bounds[cell : cell + 2]
    value = float(upper - (below[cell] - rank) / counts[cell] * (upper - lower))
    is_alone = counts[max(cell - 1, 0) : cell + 2].sum() == counts[cell]
    return float(round(value)) if is_alone and lower <= round(value) <= upper else value


def _quantiles(edges: NDArray[np.float64], counts: NDArray[np.int64], min_count: int) -> dict[str, float]:
    """Only those with `min_count` values on either side, and not in the open cells, whose values are unknown."""
    total = int(counts.sum())
    ranks = {str(percent): total * percent / 100 for percent in PERCENTS}
    return {
        percent: _value_at(rank, edges, counts)
        for percent, rank in ranks.items()
        if min(rank, total - rank) >= min_count and counts[0] < rank <= total - counts[-1]
    }


def _bins(edges: NDArray[np.float64], counts: NDArray[np.int64], missing: int, min_count: int) -> list[Bin]:
    """Bins of about equal width. `missing`: as in `_categories`."""
    total = int(counts.sum())
    tail = min(max(min_count, total / 100), total / 2)
    low, high = _value_at(tail, edges, counts), _value_at(total - tail, edges, counts)
    wanted = np.linspace(low, high, int(np.clip(total // (3 * min_count), 2, _MAX_BINS)))
    below = np.concatenate([[0], np.cumsum(counts)])
    cuts = [0]  # Each is the first cell of a bin.
    for cut in np.unique(np.searchsorted(edges, wanted).clip(max=len(edges) - 1)) + 1:
        count = below[cut] - below[cuts[-1]]
        if (count >= min_count or (count == 0 and cuts[-1] > 0)) and total - below[cut] >= min_count:
            cuts.append(int(cut))
    cuts.append(len(counts))
    sizes = np.diff(below[cuts])
    sizes[largest := sizes.argmax()] += missing
    bounds = [None, *(float(edges[cut - 1]) for cut in cuts[1:-1]), None]
    return [
        Bin(lower=lower, upper=upper, count=int(sizes[index]), includes_missing=bool(missing and index == largest))
        for index, (lower, upper) in enumerate(pairwise(bounds))
    ]
