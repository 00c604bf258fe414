"""The sums behind a table's statistics: what each learner adds to them, and how their totals are read."""

import math
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from fractions import Fraction
from functools import partial
from itertools import compress, islice
from typing import Annotated, Any, Literal, Self

import numpy as np
from numpy.typing import NDArray
from pydantic import BaseModel, Field, FiniteFloat, TypeAdapter

from metisfl.api.flow import Exclusion
from metisfl.disclosure import persons, sites
from metisfl.spec.derived import recipe_of
from metisfl.spec.table import ColumnSpec, TableSpec
from metisfl.tables import flow
from metisfl.tables.counted import Counted
from metisfl.tables.private_statistics import PrivateDeviations, PrivateMeans, PrivateSize
from metisfl.tables.threads import in_threads
from metisfl.wire.sums import MAX_COUNT, Shape, SumError, Summands

CELLS = 1024
"""The number of cells in a fine histogram. Near the mean, a cell is about 0.008 standard deviations wide."""

_REACH = 4.0
"""The inner cells reach sinh(4) = 27 widths from the centre."""

_PARTS = 128
"""The number of parts into which a range is divided."""

_MAX_RANGES = 5
"""The most ranges that a question can have for one column."""

_UNIT = 1 << 180
"""Sums of values and of their squares are sent in multiples of 2⁻¹⁸⁰."""


@dataclass(frozen=True)
class ColumnTotals:
    """One column of the sum of `Moments`."""

    learners: int
    count: int
    missing: int
    categories: list[int]
    mean: float | None = None
    deviation: float | None = None

    @property
    def is_constant(self) -> bool:
        return self.count > 1 and (self.deviation == 0 or self.count in self.categories)


@dataclass(frozen=True)
class Totals:
    """The sum of `Moments`. It may have small counts, and must not be shown."""

    learners: int
    rows: int
    columns: dict[str, ColumnTotals]

    def with_at_least(self, learners: int) -> Totals:
        """Return the totals with every column emptied to which fewer than `learners` learners have contributed."""
        columns = dict(self.columns)
        for name, column in self.columns.items():
            if column.learners < learners:
                columns[name] = ColumnTotals(learners=0, count=0, missing=0, categories=[])
        return Totals(self.learners, self.rows, columns)


class _Question(BaseModel):
    contributors: dict[str, int] | None = None
    """With masks: how many sites have values in each column, from `Presence`. Learners add nothing to other columns."""

    def asks(self, column: str) -> bool:
        """Return whether learners should add their values of this column to the answer."""
        return self.contributors is None or column in self.contributors

    def among(self, contributors: Mapping[str, int]) -> Self:
        """Return a copy of the question that asks only about those of its columns that are in `contributors`."""
        return self.model_copy(
            update={"contributors": {name: n for name, n in contributors.items() if self.asks(name)}}
        )

    def to_json(self) -> str:
        return self.model_dump_json(exclude_none=True)

    def _values(self, counted: Counted, column: str) -> NDArray[Any]:
        values = counted.values(column)
        return values if self.asks(column) else values[:0]

    def _sorted_values(self, counted: Counted, column: str) -> NDArray[np.float64]:
        return counted.sorted_values(column) if self.asks(column) else np.empty(0)


class Presence(_Question):
    """Whether a site has enough values in each column. It comes first with masks, which do not hide a site's values if
    the others add zeros."""

    kind: Literal["Presence"] = "Presence"

    def shape(self, table: TableSpec) -> Shape:
        # The first value is always 1. Nobody reads it, but the answers of release 0.11.0 have this shape.
        return Shape(1, len(_with_texts(table)))

    def answer(self, counted: Counted) -> Summands:
        return self.of(len(counted.values(name)) for name in _with_texts(counted.table))

    def of(self, counts: Iterable[int]) -> Summands:
        """The answer of a site with so many values in each column."""
        return Summands((1,), np.array([count > 0 for count in counts], np.int64))

    def totals(self, table: TableSpec, total: Summands) -> dict[str, int]:
        return dict(zip(_with_texts(table), total.counts.tolist(), strict=True))


class ValuePresence(_Question):
    """With masks: which values of each category a site has, which numbers vary there, and which of the table's
    `indicator_candidates` have missing values there (`metisfl.disclosure.sites`)."""

    kind: Literal["ValuePresence"] = "ValuePresence"

    def shape(self, table: TableSpec) -> Shape:
        # The first value is always zero. It shows if a mask is left over.
        return Shape(1, 2 * (sum(map(_flag_count, table.columns)) + len(table.indicator_candidates)))

    def answer(self, counted: Counted) -> Summands:
        return self.of(counted.table, Moments().totals(counted.table, Moments().answer(counted)))

    def of(self, table: TableSpec, own: Totals) -> Summands:
        """The answer of a site with these totals."""
        parts = {name: column.categories or [bool(column.deviation)] for name, column in own.columns.items()}
        counts = [count * self.asks(name) for name, part in parts.items() for count in part]
        counts += [own.columns[name].missing * self.asks(name) for name in table.indicator_candidates]
        return Summands((0,), sites.presence(counts).ravel())

    def consenting(self, answer: Summands) -> Summands:
        return Summands(answer.wide, sites.consenting(answer.counts.reshape(2, -1)).ravel())

    def of_few_sites(self, table: TableSpec, total: Summands, minimum: int) -> dict[str, list[bool]]:
        """Return, by column, a flag for each value that too few sites have, and that must therefore not be shown alone.

        A numeric column has a single flag, which is set if it varies at too few sites. Columns without a set flag are
        left out.
        """
        all_flags = iter(sites.are_few(total.counts.reshape(2, -1), minimum).tolist())
        flags_by_column = {column.name: list(islice(all_flags, _flag_count(column))) for column in table.columns}
        return {name: flags for name, flags in flags_by_column.items() if any(flags)}

    def missing_at_few_sites(self, table: TableSpec, total: Summands, minimum: int) -> set[str]:
        """Return the `indicator_candidates` that too few sites have missing values of.

        The other sites would add zeros to the updates of such an indicator's weights, so masks would not hide them.
        """
        flags = sites.are_few(total.counts.reshape(2, -1), minimum)[sum(map(_flag_count, table.columns)) :]
        return set(compress(table.indicator_candidates, flags))


class RowsOfPersons(_Question):
    """With `table.person`: how many rows the persons have (`metisfl.disclosure.persons`). Held-out persons count, too,
    so that the result also applies to confusion matrices."""

    kind: Literal["RowsOfPersons"] = "RowsOfPersons"

    def shape(self, table: TableSpec) -> Shape:
        # The first value is the number of rows. It shows if a mask is left over.
        return Shape(1, len(persons.BOUNDS))

    def answer(self, counted: Counted) -> Summands:
        person_ids = counted.persons if counted.persons is not None and counted.size else np.zeros(0)
        return Summands((counted.size,), persons.histogram(person_ids))


class Excluded(_Question):
    """With `spec.where`: the rows that each criterion has excluded, before any are held out."""

    kind: Literal["Excluded"] = "Excluded"

    def shape(self, table: TableSpec) -> Shape:
        # The first value is always zero. It shows if a mask is left over.
        return Shape(1, flow.size(recipe_of(table).criteria))

    def answer(self, counted: Counted) -> Summands:
        return Summands((0,), np.array(counted.excluded, np.int64))

    def totals(self, table: TableSpec, total: Summands) -> list[Exclusion]:
        return flow.exclusions(recipe_of(table).criteria, total.counts, table.min_count)


class BucketCounts(_Question):
    """How many texts, or persons, use each bucket of hashed words. The total shows rare words, so only
    `metisfl.tables.rarities` may be kept of it. The learner's package has the hashing, and computes the answer."""

    kind: Literal["BucketCounts"] = "BucketCounts"

    def shape(self, table: TableSpec) -> Shape:
        """Return the shape of an answer. Raises SumError unless the declaration announces this question."""
        if table.text is None or not table.counts_buckets:
            raise SumError("only table.text.encoding TfIdf has counts of buckets")
        return Shape(1, table.text.all_buckets)  # The wide number is that of all texts or persons.


class Moments(_Question):
    """Counts, and the sums of each number and of its square."""

    kind: Literal["Moments"] = "Moments"

    def shape(self, table: TableSpec) -> Shape:
        numbers = sum(column.is_number for column in table.columns)
        wide = 1 + 2 * numbers  # The rows, and Σx and Σx² of each numeric column.
        counts = 1 + sum(_counts_of_column(column) for column in table.columns)  # The first counts the learners.
        return Shape(wide, counts)

    def answer(self, counted: Counted) -> Summands:
        # Unlike a count, a wide number of rows cannot wrap around.
        wide = [counted.size]
        counts = [1]
        by_column = in_threads(partial(self._column_sums, counted), counted.table.columns, len(counted.rows))
        for sums, column_counts in by_column:
            wide += sums
            counts += column_counts
        return Summands(tuple(wide), np.array(counts, np.int64))

    def _column_sums(self, counted: Counted, column: ColumnSpec) -> tuple[list[int], list[int]]:
        """Return a column's wide numbers and its counts.

        The wide numbers are Σx and Σx² of a numeric column. The counts are those that `_counts_of_column` lists.
        """
        values = self._values(counted, column.name)
        counts = [1, len(values), len(counted.rows) - len(values)] if len(values) else [0, 0, 0]
        if column.values is None:
            return _power_sums(values), counts
        return [], counts + np.bincount(values, minlength=len(column.values)).tolist()

    def part_of(self, table: TableSpec, total: Summands) -> Summands:
        """Return the answer to this question, given the answer about all columns."""
        # Mark the entries to keep. The first ones are the numbers of rows and of learners. Others become 0.
        keeps_wide = [True]
        keeps_counts = [True]
        for column in table.columns:
            keeps_wide += [self.asks(column.name)] * (2 * column.is_number)
            keeps_counts += [self.asks(column.name)] * _counts_of_column(column)
        wide = tuple(number * kept for number, kept in zip(total.wide, keeps_wide, strict=True))
        return Summands(wide, total.counts * keeps_counts)

    def totals(self, table: TableSpec, total: Summands) -> Totals:
        """Read the total. Raises SumError if there are too many rows."""
        wide = iter(total.wide)
        counts = iter(total.counts.tolist())
        rows = next(wide)
        learners = next(counts)
        columns = {}
        if rows >= MAX_COUNT:
            raise SumError(f"the tables have {rows} rows, and statistics allow fewer than {MAX_COUNT}")

        for column in table.columns:
            contributors, count, missing, *categories = (next(counts) for _ in range(_counts_of_column(column)))
            moments = _mean_and_deviation(count, wide) if column.is_number else ()
            columns[column.name] = ColumnTotals(contributors, count, missing, categories, *moments)
        return Totals(learners, rows, columns)


class Grid(BaseModel):
    """The cells of a fine histogram. Their edges are centre + width · sinh(t), for evenly spaced t."""

    centre: FiniteFloat
    width: Annotated[FiniteFloat, Field(gt=0)]

    @property
    def edges(self) -> NDArray[np.float64]:
        """The edges between the cells. The first and the last cell are open."""
        return self.centre + self.width * np.sinh(np.linspace(-_REACH, _REACH, CELLS - 1))

    @classmethod
    def around(cls, mean: float, deviation: float) -> Grid:
        """Return the grid for a mean and a deviation. Both are rounded, because the edges of bins are shown."""
        width = 2.0 ** round(math.log2(deviation))
        return cls(centre=round(2 * mean / width) * width / 2, width=width)

    def count(self, ascending: NDArray[np.float64]) -> NDArray[np.int64]:
        """How many of these sorted values are in each cell."""
        return np.diff(ascending.searchsorted(self.edges), prepend=0, append=len(ascending))


class Histograms(_Question):
    """A fine histogram of each number that is not constant, around the mean of all learners."""

    kind: Literal["Histograms"] = "Histograms"
    grids: dict[str, Grid]

    @classmethod
    def after(cls, totals: Totals) -> Histograms:
        """Return the question with a grid around the mean of each column that has a deviation."""
        columns = totals.columns.items()
        return cls(
            grids={
                name: Grid.around(column.mean or 0, column.deviation) for name, column in columns if column.deviation
            }
        )

    def shape(self, table: TableSpec) -> Shape:
        """Return the shape of an answer. Raises SumError if the table has no such numbers."""
        _check_numbers(table, self.grids)
        # The first value is always zero. It shows if a mask is left over.
        return Shape(1, CELLS * len(self.grids))

    def answer(self, counted: Counted) -> Summands:
        counts = np.zeros(self.shape(counted.table).counts, np.int64)
        histograms = in_threads(
            lambda name: self.grids[name].count(self._sorted_values(counted, name)), self.grids, len(counted.rows)
        )
        for cells, histogram in zip(counts.reshape(-1, CELLS), histograms, strict=True):
            cells[:] = histogram
        return Summands((0,), counts)

    def totals(self, total: Summands) -> dict[str, NDArray[np.int64]]:
        return dict(zip(self.grids, total.counts.reshape(-1, CELLS), strict=True))


@dataclass(frozen=True)
class RangeTotals:
    """One range of the sum of `Ranges`."""

    edges: NDArray[np.float64]
    counts: NDArray[np.int64]
    only_value: float | None
    """Set if all values in the range are equal."""


class Ranges(_Question):
    """For ranges of numbers, each from a lower bound to below an upper one: a histogram, and the sums of the values and
    of their squares."""

    kind: Literal["Ranges"] = "Ranges"
    ranges: dict[str, Annotated[list[tuple[FiniteFloat, FiniteFloat]], Field(max_length=_MAX_RANGES)]]

    def shape(self, table: TableSpec) -> Shape:
        """Return the shape of an answer. Raises SumError if the table has no such numbers."""
        _check_numbers(table, self.ranges)
        count = sum(map(len, self.ranges.values()))
        return Shape(1 + 2 * count, _PARTS * count)

    def answer(self, counted: Counted) -> Summands:
        wide = [0]
        counts = np.zeros(self.shape(counted.table).counts, np.int64)
        for parts, (name, edges) in zip(counts.reshape(-1, _PARTS), self._edges(), strict=True):
            values = self._sorted_values(counted, name)
            values = values[values.searchsorted(edges[0]) : values.searchsorted(edges[-1])]
            parts[:] = np.diff(values.searchsorted(edges))
            wide += _power_sums(values)
        return Summands(tuple(wide), counts)

    def totals(self, total: Summands) -> dict[tuple[str, float, float], RangeTotals]:
        """Return the totals of the ranges, by column and bounds."""
        wide = islice(total.wide, 1, None)
        totals_by_range = {}
        for counts, (name, edges) in zip(total.counts.reshape(-1, _PARTS), self._edges(), strict=True):
            mean, deviation = _mean_and_deviation(int(counts.sum()), wide)
            only_value = None if deviation else mean
            totals_by_range[name, float(edges[0]), float(edges[-1])] = RangeTotals(edges, counts, only_value)
        return totals_by_range

    def _edges(self) -> list[tuple[str, NDArray[np.float64]]]:
        """Return, for each range, the name of its column and the edges of its _PARTS equal parts."""
        return [(name, np.linspace(*bounds, _PARTS + 1)) for name, ranges in self.ranges.items() for bounds in ranges]


Question = Annotated[
    Presence
    | ValuePresence
    | RowsOfPersons
    | Excluded
    | BucketCounts
    | Moments
    | Histograms
    | Ranges
    | PrivateSize
    | PrivateMeans
    | PrivateDeviations,
    Field(discriminator="kind"),
]

_QUESTION: TypeAdapter[Question] = TypeAdapter(Question)


def read_question(text: str | bytes) -> Question:
    """Parse a question from JSON. Raises ValueError."""
    return _QUESTION.validate_json(text)


def _with_texts(table: TableSpec) -> list[str]:
    """Return the names of the table's columns, and then those of its texts."""
    return [*(column.name for column in table.columns), *recipe_of(table).texts]


def _flag_count(column: ColumnSpec) -> int:
    """Return how many flags `ValuePresence` has for a column: one for each value of a category, or else one."""
    return 1 if column.values is None else len(column.values)


def _check_numbers(table: TableSpec, names: Iterable[str]) -> None:
    """Raise SumError unless all names are those of numeric columns."""
    unknown = set(names) - {column.name for column in table.columns if column.is_number}
    if unknown:
        raise SumError(f"spec.table has no numeric column '{min(unknown)}'")


def _counts_of_column(column: ColumnSpec) -> int:
    """Return how many counts a column has in an answer: contributors, present and missing values, and each category."""
    return 3 + len(column.values or ())


def _power_sums(values: NDArray[np.float64]) -> list[int]:
    """Return Σx and Σx² as multiples of 1 / _UNIT.

    The sums are computed around the mean, and then shifted with exact fractions. In float64, the squares of large
    values, such as timestamps, would lose the deviation.
    """
    if not len(values):
        return [0, 0]
    centre = values.mean()
    residuals = values - centre
    mean = Fraction(float(centre))
    residual_sum = Fraction(float(residuals.sum()))
    residual_squares = Fraction(float(np.square(residuals, out=residuals).sum()))

    # With x = mean + r: Σx = Σr + n · mean, and Σx² = Σr² + 2 · mean · Σr + n · mean².
    sums = (residual_sum + len(values) * mean, residual_squares + 2 * mean * residual_sum + len(values) * mean**2)
    return [round(total * _UNIT) for total in sums]


def _mean_and_deviation(count: int, sums: Iterator[int]) -> tuple[float | None, float | None]:
    """Take a column's Σx and Σx² from `sums`, and return its mean and deviation. Both are None if `count` is 0."""
    total = Fraction(next(sums), _UNIT)
    squares = Fraction(next(sums), _UNIT)
    if not count:
        return None, None

    mean = total / count
    deviation = math.sqrt(max(float(squares / count - mean**2), 0.0))
    if deviation <= max(1e-15 * abs(mean), 1e-24):  # This is the rounding error of a constant column.
        deviation = 0.0
    return float(mean), deviation
