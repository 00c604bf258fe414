"""Turns the totals of the sums into statistics that can be shown: no count from 1 to below `minCount` appears in them,
or follows from them by subtraction. Small counts are merged with others, because a blank could be computed from the
total."""

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.api.statistics import Bin, CategoryCount, ColumnStatistics, StatisticsDocument
from metisfl.disclosure.values import exceptions, has_outlier, has_rare_value
from metisfl.spec.table import ColumnSpec, ListedColumn, TableSpec
from metisfl.tables.counted import Counted
from metisfl.tables.quantiles import PERCENTS, QuantileRange, Shared, places_of
from metisfl.tables.questions import ColumnTotals, Histograms, Moments, Totals
from metisfl.tables.rounding import hiding_exceptions, hiding_missing, hiding_outlier, hiding_rare_value, hiding_sites
from metisfl.wire.sums import Summands

_MAX_BINS = 20

_FAR = 3
"""How far bins of equal width may reach beyond the 5 % and 95 % quantiles, in multiples of the distance between
them.
"""


class FineHistogram(NamedTuple):
    """The total of a fine histogram. `edges`: between the cells."""

    edges: NDArray[np.float64]
    counts: NDArray[np.int64]


def cells_of(histograms: Histograms, total: Summands) -> dict[str, FineHistogram]:
    """Return the edges and the counts of each column's fine histogram, from the total of `histograms`."""
    return {
        name: FineHistogram(histograms.grids[name].edges, counts) for name, counts in histograms.totals(total).items()
    }


def statistics_of(
    table: TableSpec,
    totals: Totals,
    histograms: Histograms,
    cells: Mapping[str, NDArray[np.int64]],
    shared: Mapping[str, Mapping[int, Shared]],
    of_few_sites: Mapping[str, Sequence[bool]] | None = None,
    narrower: Mapping[str, FineHistogram] | None = None,
) -> StatisticsDocument:
    """Return the statistics that can be shown.

    `cells` are the totals of `histograms`. `shared` and `narrower` come from a `QuantileSearch`. For `of_few_sites`,
    see `ValuePresence`. The `min_count` of `table` is in rows: see `RowsOfPersons`.
    """
    columns = []
    for column in table.columns:
        name = column.name
        column_totals = totals.columns[name]
        has_few_sites = (of_few_sites or {}).get(name)
        fields = _count_fields(column, column_totals, table.min_count, has_few_sites)
        if has_few_sites and column_totals.deviation:
            mean, deviation = hiding_sites(column_totals)
            fields |= {"mean": _within_bounds(mean, column), "deviation": deviation, "rounded": True}
        elif name in cells and cells[name].any():
            wide = FineHistogram(histograms.grids[name].edges, cells[name])
            narrow = (narrower or {}).get(name, wide)
            if narrow.counts.sum() != wide.counts.sum():  # A learner was lost in between.
                narrow = wide
            fields |= _distribution_fields(column, column_totals, wide, narrow, shared.get(name, {}), table)
        elif column_totals.deviation == 0:
            fields["quantiles"] = dict.fromkeys(map(str, PERCENTS), column_totals.mean)
        if isinstance(column, ListedColumn):
            # Its histogram has decided what the moments may show. Thousands of them would not fit into a message.
            fields |= {"quantiles": {}, "histogram": []}
        columns.append(ColumnStatistics(**fields))
    document = StatisticsDocument(
        learners=totals.learners, rows=totals.rows, min_count=table.min_count, columns=columns
    )
    rarer_counts = {name: min(column.count, column.missing) for name, column in totals.columns.items()}
    return document.with_indicators(
        {name for name in table.indicator_candidates if rarer_counts[name] >= table.min_count}
    )


def statistics_of_rows(counted: Counted) -> StatisticsDocument:
    """Return the statistics of a federation with one learner, without histograms."""
    totals = Moments().totals(counted.table, Moments().answer(counted))
    return statistics_of(counted.table, totals, Histograms(grids={}), cells={}, shared={})


def _distribution_fields(
    column: ColumnSpec,
    totals: ColumnTotals,
    wide: FineHistogram,
    narrow: FineHistogram,
    shared: Mapping[int, Shared],
    table: TableSpec,
) -> dict[str, Any]:
    """Return the quantiles and the histogram of a numeric column, and rounded moments if exact ones would reveal too
    much.

    `wide` is the fine histogram that resolves its extreme values, and `narrow` the one that resolves the others.
    """
    edges, counts = wide
    min_count = table.min_count
    places = places_of(*wide) | places_of(*narrow)
    hidden_missing = totals.missing if totals.missing < min_count else 0

    # Which quantiles are shown must not depend on a hidden count.
    fewest_rows = int(counts.sum()) + hidden_missing - (min_count - 1 if hidden_missing else 0)
    quantiles = {}
    for percent, place in places.items():
        if percent in shared:
            quantiles[str(percent)] = shared[percent].value
        elif fewest_rows * min(percent, 100 - percent) >= 100 * min_count:
            quantiles[str(percent)] = _within_bounds(place.estimate, column)
    bins = _bins(*narrow, hidden_missing, min_count)
    fields = {"quantiles": quantiles, "histogram": bins}

    # Round the moments if they would reveal a few exceptions, a rare value, an outlier or the hidden count.
    median = places.get(50)
    squares = totals.count * (totals.deviation or 0) ** 2
    exception_count = exceptions(counts, squares, min_count, edges)
    rows_besides_median = totals.count - shared[50].count if 50 in shared else 0
    if 0 < rows_besides_median < min_count:
        mean, deviation = hiding_exceptions(totals, shared[50].value, rows_besides_median, min_count)
    elif exception_count and median is not None:
        mean, deviation = hiding_exceptions(totals, quantiles.get("50", median.estimate), exception_count, min_count)
    elif has_rare_value(counts, min_count) or has_rare_value(narrow.counts, min_count):
        mean, deviation = hiding_rare_value(totals)
    elif has_outlier(counts, squares, min_count, edges):
        mean, deviation = hiding_outlier(totals)
    elif hidden_missing:
        mean, deviation = hiding_missing(totals, edges, counts, len(bins), min_count)
    else:
        return fields
    return fields | {"mean": _within_bounds(mean, column), "deviation": deviation, "rounded": True}


def _within_bounds(value: float, column: ColumnSpec) -> float:
    """Clip a value to the column's declared `min` and `max`."""
    return min(max(value, float(column.min or "-inf")), float(column.max or "inf"))


def _count_fields(
    column: ColumnSpec, totals: ColumnTotals, min_count: int, few: Sequence[bool] | None
) -> dict[str, Any]:
    """Return a column's counts, with its moments or its categories. A small count of missing values is hidden."""
    fields: dict[str, Any] = {"name": column.name, "learners": totals.learners}
    if not totals.count:
        return fields
    hides_missing = 0 < totals.missing < min_count
    if column.values is None:
        fields |= {"mean": totals.mean, "deviation": totals.deviation}
    else:
        missing = totals.missing if hides_missing else 0
        few = few or [False] * len(column.values)
        categories = _categories(column.values, totals.categories, missing, min_count, few)
        fields["categories"] = categories if column.other is None else _with_zeros_in_other(categories, column.other)
    if not hides_missing:
        fields |= {"count": totals.count, "missing": totals.missing}
    return fields


def _categories(
    values: Sequence[str], counts: Sequence[int], missing: int, min_count: int, few: Sequence[bool]
) -> list[CategoryCount]:
    """Return the counts of a category, in which small ones are merged.

    `missing` is the number of missing values if it must be hidden, and otherwise 0. `few` says which values too few
    sites have. They are merged with one that enough sites have.
    """
    merged = {index for index, count in enumerate(counts) if count and few[index]}
    merged_count = missing + sum(counts[index] for index in merged)
    lacks_sites = bool(merged)

    # From the smallest count up, merge the small ones, and others until the merged count can be shown.
    for index in sorted(range(len(values)), key=counts.__getitem__):
        is_needed = counts[index] < min_count or 0 < merged_count < min_count or lacks_sites
        if counts[index] and index not in merged and is_needed:
            merged.add(index)
            merged_count += counts[index]
            lacks_sites = False

    unmerged = [CategoryCount(values=[values[i]], count=counts[i]) for i in range(len(values)) if i not in merged]
    if not merged:
        return unmerged
    names = [values[index] for index in sorted(merged)]
    return [*unmerged, CategoryCount(values=names, count=merged_count, includes_missing=missing > 0)]


def _with_zeros_in_other(categories: Sequence[CategoryCount], other: str) -> list[CategoryCount]:
    """List the values that nobody has counted together with `other`, because sites may have pooled them."""
    pooled = next(category for category in categories if other in category.values)
    if not pooled.count:
        return list(categories)
    absent = [value for category in categories if not category.count for value in category.values]
    joined = pooled.model_copy(update={"values": [*absent, *pooled.values]})
    return [joined if category is pooled else category for category in categories if category.count]


def _bins(edges: NDArray[np.float64], counts: NDArray[np.int64], missing: int, min_count: int) -> list[Bin]:
    """Join the cells of a fine histogram into bins of about equal width, none of which has a small count.

    `missing` is a number of missing values that must be hidden, or 0. It is added to the largest bin.
    """
    # Choose the range that bins of equal width cover. It leaves out the tails and the values far from the rest.
    total = int(counts.sum())
    tail_rows = min(max(min_count, total // 100), (total + 1) // 2)
    bounds = np.concatenate([edges[:1], edges, edges[-1:]])
    low = QuantileRange.of(tail_rows, bounds, counts).upper
    high = QuantileRange.of(total + 1 - tail_rows, bounds, counts).lower
    places = places_of(edges, counts)
    if 5 in places and 95 in places and places[5].upper < places[95].lower:
        reach = _FAR * (places[95].upper - places[5].lower)
        low = max(low, places[5].lower - reach)
        high = min(high, places[95].upper + reach)

    # Cut at the cells next to evenly spaced edges, unless that would leave a small count on either side.
    edge_count = int(np.clip((total + missing) // (3 * min_count), 2, _MAX_BINS))
    even_edges = np.linspace(low, high, edge_count)
    rows_below = np.concatenate([[0], np.cumsum(counts)])
    cuts = [0]  # Each is the first cell of a bin.
    for cut in np.unique(np.searchsorted(edges, even_edges).clip(max=len(edges) - 1)) + 1:
        count = rows_below[cut] - rows_below[cuts[-1]]
        can_be_shown = count >= min_count or (count == 0 and cuts[-1] > 0)
        if can_be_shown and total - rows_below[cut] >= min_count:
            cuts.append(int(cut))
    cuts.append(len(counts))

    sizes = np.diff(rows_below[cuts])
    largest = sizes.argmax()
    sizes[largest] += missing

    # The first and the last bin are open-ended.
    bin_edges = [None, *(float(edges[cut - 1]) for cut in cuts[1:-1]), None]
    return [
        Bin(lower=lower, upper=upper, count=int(sizes[index]), includes_missing=bool(missing and index == largest))
        for index, (lower, upper) in enumerate(pairwise(bin_edges))
    ]
