"""Computes a site's part of the federation's table statistics from its training rows."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.api.statistics import ColumnStatistics, StatisticsDocument
from metisfl.logs import ContextLogger
from metisfl.spec.derived import recipe_of
from metisfl.spec.table import TableSpec
from metisfl.tables.counted import Counted
from metisfl.tables.preparation import is_missing
from metisfl.tables.private_statistics import PrivateQuestion, Units
from metisfl.tables.questions import BucketCounts, read_question
from metisfl.tables.rescaled import Comparison, share_of
from metisfl.tables.threads import in_threads
from metisfl.tables.units import Spread, differs
from metisfl.wire.sums import Summands
from metisfl_learner.tables.split import TableSplit
from metisfl_reader.texts import bucket_counts

_MOST_LOGGED = 30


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

    @property
    def persons(self) -> int | None:
        """The number of persons in the rows of the statistics, or None if the table names none."""
        return None if self.table.person is None else len(set(self.split.names[self.split.counted].tolist()))

    def count_rows(self) -> int:
        return self.rows

    def answer(self, question: str) -> Summands:
        asked = read_question(question)
        if isinstance(asked, BucketCounts):
            return bucket_counts(asked, self._counted)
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

    def withheld(self, statistics: StatisticsDocument) -> list[str]:
        """Return the columns whose statistics lack some sites, and in which this site has too few values to count."""
        incomplete = [column.name for column in statistics.columns if column.learners < statistics.learners]
        return [name for name in incomplete if not len(self._counted.values(name))]

    def compare(self, statistics: StatisticsDocument) -> list[str]:
        """Log the numbers that lie far from those of the other sites. Returns those that may have another unit."""
        numbers = self._numbers_beside(statistics)
        found = {name: comparison for name, comparison in numbers.items() if self._differs(name, comparison)}
        suspects = [name for name in found if found[name].is_suspect]
        for name in sorted(found, key=lambda name: name not in suspects)[:_MOST_LOGGED]:
            self.log.warning(
                "%s: column '%s' is %s here, and %s at the other sites; unless this site is larger or has other cases, "
                "check its unit, and whether it has codes for missing values",
                self.split.rows.name,
                name,
                found[name].own,
                found[name].others,
            )
        return suspects

    def inputs_and_outcomes(self, statistics: StatisticsDocument) -> tuple[dict[str, Comparison], list[Comparison]]:
        """Compare the numeric inputs with those of the other sites, and the outcomes, or each of their classes."""
        numbers = self._numbers_beside(statistics)
        outcomes = [numbers.pop(name) for name in self.table.outcomes if name in numbers]
        for column in statistics.columns:
            if column.name in self.table.outcomes and column.categories:
                outcomes += self._classes_beside(column)
        return numbers, outcomes

    def magnitudes(self) -> dict[str, float]:
        """Return the mean absolute value of each numeric column that has values."""
        numbers = ((column.name, self._values(column.name)) for column in self.table.columns if column.is_number)
        return {name: float(np.abs(values).mean()) for name, values in numbers if len(values)}

    def _numbers_beside(self, statistics: StatisticsDocument) -> dict[str, Comparison]:
        """Compare each numeric column with that of the other sites."""
        parts = recipe_of(self.table).parts  # Years have neither another unit nor codes for missing values.
        columns = [each for each in statistics.columns if each.mean is not None and each.name not in parts]
        comparisons = in_threads(partial(self._number_beside, statistics), columns, len(self.split.names))
        return {column.name: each for column, each in zip(columns, comparisons, strict=True) if each}

    def _number_beside(self, statistics: StatisticsDocument, column: ColumnStatistics) -> Comparison | None:
        values = self._values(column.name)
        if len(values) < 2 or (statistics.measured and column.name not in statistics.measured):
            return None
        assert column.mean is not None
        assert column.deviation is not None
        mean, deviation = statistics.measured.get(column.name, (column.mean, column.deviation))
        total = Spread(mean, deviation, column.quantiles.get("50"))
        # Noisy statistics stay as they are: without this site's values, little but noise might remain.
        is_counted = self._is_counted(values) and statistics.count_error is None
        return Comparison.of(values, total, column.count or statistics.rows, is_counted=is_counted)

    def _classes_beside(self, column: ColumnStatistics) -> list[Comparison]:
        """Compare the share of each value of a category, or of values that the statistics have merged."""
        codes = self._values(column.name)
        declared = next(each.values for each in self.table.columns if each.name == column.name) or []
        rows = sum(category.count for category in column.categories)
        if not (len(codes) and rows):
            return []
        comparisons = []
        for category in column.categories:
            flags = np.isin(codes, [declared.index(value) for value in category.values]).astype(np.float64)
            total = share_of(category.count, rows)
            comparisons.append(Comparison.of(flags, total, rows, is_counted=self._is_counted(codes)))
        return comparisons

    def _values(self, name: str) -> NDArray[Any]:
        """Return a column's values in the training rows, or in all rows of an evaluator, without the missing ones."""
        values = self.split.rows.columns[name]
        values = values.take(self.split.counted) if self.rows else values
        return values[~is_missing(values)]

    def _is_counted(self, values: NDArray[Any]) -> bool:
        return bool(self.rows) and len(values) >= self.table.min_count

    def _differs(self, name: str, comparison: Comparison) -> bool:
        """Return whether a column lies far from that of the other sites, or is constant only here."""
        if comparison.is_suspect or differs(comparison.own, comparison.others):
            return True
        values = self._values(name)
        is_constant = len(values) >= self.table.min_count and values[0] == values[-1] and not np.ptp(values)
        return bool(comparison.others.deviation and is_constant and not self.varies(name))
