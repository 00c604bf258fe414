"""Computes a site's part of the federation's table statistics from its training rows."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property, partial

import numpy as np

from metisfl.api.statistics import ColumnStatistics, StatisticsDocument
from metisfl.logs import ContextLogger
from metisfl.spec.derived import recipe_of
from metisfl.spec.table import TableSpec
from metisfl.tables.counted import Counted
from metisfl.tables.private_statistics import PrivateQuestion, Units
from metisfl.tables.questions import read_question
from metisfl.tables.threads import in_threads
from metisfl.wire.sums import Summands
from metisfl_learner.tables.split import TableSplit

_FAR = 2.0
"""The distance from the other sites' mean, in their standard deviations, above which a site's mean causes a warning."""

_WIDER = 5.0
"""The ratio between a site's standard deviation and that of the other sites above which it causes a warning."""


@dataclass(frozen=True)
class SiteRows:
    """Answers the questions about table statistics from a site's training rows. It implements `Contribution`."""

    table: TableSpec
    split: TableSplit
    log: ContextLogger
    by_person: bool = False
    """Whether persons are the unit of private statistics."""

    excluded: Sequence[int] = ()
    """The numbers of rows that each criterion has excluded: see `metisfl.tables.flow.counts`."""

    varies: Callable[[str], bool] = lambda column: False
    """Says whether a column varies in the whole file, including held-out rows and other learners' partitions."""

    @property
    def rows(self) -> int:
        return self._units.shares()[0] if self.table.is_private else len(self.split.counted)

    def count_rows(self) -> int:
        return self.rows

    def answer(self, question: str) -> Summands:
        asked = read_question(question)
        return asked.exact_answer(self._units) if isinstance(asked, PrivateQuestion) else asked.answer(self._counted)

    @property
    def _units(self) -> Units:
        """The rows that are trained on, whose number is public."""
        return Units(
            self.table, self.split.rows.columns, self.split.train, self.split.names if self.by_person else None
        )

    @cached_property
    def _counted(self) -> Counted:
        persons = None if self.table.person is None else self.split.names
        return Counted(self.table, self.split.rows.columns, self.split.counted, persons, self.excluded)

    def federation_ended(self, reason: str, statistics: str) -> None:
        if statistics:
            self.compare(StatisticsDocument.model_validate_json(statistics))

    def compare(self, statistics: StatisticsDocument) -> None:
        """Warn of numbers that lie far from those of the other sites. This stays in the log: it is about one site."""
        parts = recipe_of(self.table).parts  # Years have neither another unit nor codes for missing values.
        numeric_columns = [each for each in statistics.columns if each.mean is not None and each.name not in parts]
        differences = in_threads(partial(self._difference, statistics), numeric_columns, len(self.split.names))
        for column, difference in zip(numeric_columns, differences, strict=True):
            if difference:
                self.log.warning(
                    "%s: column '%s' is %.4g ± %.3g here, and %.4g ± %.3g at the other sites; check its unit, and "
                    "whether it has codes for missing values",
                    self.split.rows.name,
                    column.name,
                    *difference,
                )

    def _difference(self, statistics: StatisticsDocument, column: ColumnStatistics) -> tuple[float, ...] | None:
        """Return the mean and the deviation here, and those at the other sites, if they differ enough for a warning."""
        values = self.split.rows.columns[column.name]
        values = values.take(self.split.counted) if self.rows else values
        values = values[~np.isnan(values)]
        if len(values) < 2:
            return None

        own_mean = float(values.mean())
        own_deviation = float(values.std())
        is_counted = self.rows and len(values) >= self.table.min_count
        # Noisy statistics stay as they are: without this site's values, little but noise might remain.
        counted = len(values) if is_counted and statistics.count_error is None else 0
        mean, deviation = _moments_of_other_sites(column, statistics.rows, counted, own_mean, own_deviation)

        is_far = abs(own_mean - mean) > _FAR * deviation or own_deviation > _WIDER * deviation
        # A site is also narrower than the others if one of them has a larger unit, but then it is near the median.
        is_narrow = 0 < _WIDER * own_deviation < min(deviation, abs(column.quantiles.get("50", mean) - own_mean))
        is_constant = len(values) >= self.table.min_count and values[0] == values[-1] and not np.ptp(values)
        differs = deviation and (is_far or is_narrow or (is_constant and not self.varies(column.name)))
        return (own_mean, own_deviation, mean, deviation) if differs else None


def _moments_of_other_sites(
    column: ColumnStatistics, rows: int, count: int, mean: float, deviation: float
) -> tuple[float, float]:
    """Return the mean and the deviation without this site's `count` values, which can dominate the total. If the total
    cannot contain them, the site has joined later, and the total is returned as it is."""
    assert column.mean is not None
    assert column.deviation is not None
    total = column.count or rows
    if count < total:
        # `shift` is the mean of the other sites minus that of all. `squares` is their sum of squares around the latter.
        shift = count * (column.mean - mean) / (total - count)
        squares = total * column.deviation**2 - count * (deviation**2 + (mean - column.mean) ** 2)
        if (variance := squares / (total - count) - shift**2) > 0:
            return column.mean + shift, math.sqrt(variance)
    return column.mean, column.deviation
