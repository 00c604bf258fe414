"""Keeps the scaling of a model that is trained further on other rows. Pure.

Weights belong to one scaling. With each month's new means, last month's result would become another model before its
first round, and could not be compared with what follows.
"""

import math

from metisfl.api.statistics import ColumnStatistics, StatisticsDocument
from metisfl.spec.table import Scaling, TableSpec
from metisfl.tables.preparation import IGNORED, NumberPreparation, Preparation

_MOST_SHIFT = 3
"""A column is scaled anew if its mean has moved by more deviations than this."""

_MOST_FACTOR = 8
"""The same holds if its deviation has changed by a larger factor, as with another unit."""

_MOST_MEASURED = 5000
"""The number of columns whose true moments sites get too. Those of the widest table would not fit into a message."""


def with_scaling_of(trained: Preparation, table: TableSpec, statistics: StatisticsDocument) -> StatisticsDocument:
    """Return the statistics from which `Preparation.of` derives the scaling and the indicators of a `trained` model.

    Statistics are the form in which learners and aggregators accept a scaling. The replaced moments remain in
    `measured`, because sites compare their current rows with them.
    """
    if trained.rarities is not None and trained.reads_texts_like(table):
        statistics = statistics.model_copy(update={"rarities": trained.rarities})
    statistics = statistics.with_indicators(trained.indicated.intersection(table.indicator_candidates))
    is_alike = (
        trained.table.scaling is table.scaling is Scaling.STANDARD and trained.table.is_private == table.is_private
    )
    if not is_alike or trained.other_formula(table):
        return statistics
    numbers = {**trained.numbers, trained.table.target or "": trained.target}
    columns = [_kept(column, numbers.get(column.name)) for column in statistics.columns]
    if columns == statistics.columns:
        return statistics
    moments = [(each.name, (each.mean, each.deviation or 0.0)) for each in statistics.columns if each.mean is not None]
    # A group's statistics come from its parent, which may have replaced the moments already.
    measured = statistics.measured or dict(moments[:_MOST_MEASURED])
    return statistics.model_copy(update={"columns": columns, "measured": measured})


def _kept(column: ColumnStatistics, trained: NumberPreparation | None) -> ColumnStatistics:
    if trained is None or trained == IGNORED or column.mean is None:
        return column
    scales = (column.deviation or trained.scale, trained.scale)
    shift = abs(column.mean - trained.offset)
    # A column that is constant, or has only a few exceptions, gets a power of ten. One more exception can change that.
    if any(math.log10(scale).is_integer() for scale in scales):
        has_changed = shift > _MOST_SHIFT * max(scales)
    else:
        has_changed = shift > _MOST_SHIFT * trained.scale or max(scales) > _MOST_FACTOR * min(scales)
    if has_changed:
        return column
    return column.model_copy(update={"mean": trained.offset, "deviation": trained.scale})
