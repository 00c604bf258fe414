"""`table.statistics: Private`: what a site adds to the sums before its gate adds noise, and how totals are read. Pure.

Each number is mapped to z in [-1, 1] by its declared bounds. The first sum gives the means of z, and the second the
mean distances from them. A sum of z² would be useless: with loose bounds, the variance is smaller than its noise.

A unit is a training row or a person. A person adds the mean of what their rows would add, which has no larger norm.
The number of units is public, as it is in training.
"""

import math
from abc import abstractmethod
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from itertools import islice
from typing import Annotated, Any, Literal

import numpy as np
from numpy.typing import NDArray
from pydantic import BaseModel, Field

from metisfl.api.statistics import CategoryCount, ColumnStatistics, StatisticsDocument
from metisfl.differential_privacy.integer_noise import SCALE, shares_of
from metisfl.spec.table import ColumnSpec, TableSpec
from metisfl.tables.preparation import Columns, is_missing
from metisfl.wire.sums import Shape, SumError, Summands

_NORMAL = math.sqrt(math.pi / 2)
"""The standard deviation of a normal distribution, as a multiple of its mean absolute deviation."""

_SIGNIFICANT = 3.0
"""A count below this many standard deviations of its noise cannot be distinguished from 0."""

_LEAST_SCALE = 2.0
"""The smallest scale of a column, as a multiple of the error of its mean. A smaller scale would magnify that error."""

_Positive = Annotated[int, Field(ge=1, lt=2**32)]


@dataclass(frozen=True, eq=False)
class Units:
    """A site's training rows. `rows`: indices into `columns`. `persons`: if persons are the unit, identifies the person
    of each row of `columns`."""

    table: TableSpec
    columns: Columns
    rows: NDArray[np.intp]
    persons: NDArray[Any] | None = None

    def shares(self) -> tuple[int, NDArray[np.int64]]:
        """Return the number of units, and each row's share of its unit as a multiple of 1 / SCALE."""
        return shares_of(len(self.rows), None if self.persons is None else self.persons[self.rows])


class TrainingPlan(BaseModel):
    """The training that follows. A site fixes the Rényi order of its budget for it, before it releases anything."""

    rounds: _Positive = 1
    batch_size: _Positive = 1
    epochs: _Positive = 1
    steps: _Positive | None = None
    divergences: list[float] = []
    """As in `PrivacyPlan` of controller.proto."""


class PrivateQuestion(BaseModel):
    """An answer has the exact numbers of units and of learners, and then the values that get noise."""

    plan: TrainingPlan = TrainingPlan()

    def to_json(self) -> str:
        return self.model_dump_json(exclude_none=True)

    @property
    def content(self) -> str:
        """What an answer depends on."""
        return self.model_dump_json(exclude={"plan"})

    def shape(self, table: TableSpec) -> Shape:
        return Shape(1 + self._size(table), 1)

    def exact_answer(self, units: Units) -> Summands:
        """Return the answer without noise, which must not leave the site.

        Raises SumError if the question does not fit the table.
        """
        count, shares = units.shares()
        return Summands((count, *map(int, self._values(units, shares))), np.ones(1, np.int64))

    @abstractmethod
    def sensitivity(self, table: TableSpec) -> float:
        """Return the largest L2 norm of what one unit can add to the values, before they are multiplied by SCALE."""

    @abstractmethod
    def _size(self, table: TableSpec) -> int:
        """Return the number of values that get noise."""

    @abstractmethod
    def _values(self, units: Units, shares: NDArray[np.int64]) -> Iterator[Any]:
        """Yield the values that get noise, in multiples of 1 / SCALE. `shares` is that of `Units.shares`."""


class PrivateSize(PrivateQuestion):
    """Only the number of units, which an aggregator needs for its site's policy. It costs nothing."""

    kind: Literal["PrivateSize"] = "PrivateSize"

    def sensitivity(self, table: TableSpec) -> float:
        return 0.0

    def _size(self, table: TableSpec) -> int:
        return 0

    def _values(self, units: Units, shares: NDArray[np.int64]) -> Iterator[Any]:
        return iter(())


class PrivateMeans(PrivateQuestion):
    """For each column: the count of missing values, and then Σz or the count of each category. A row adds to only one
    of these."""

    kind: Literal["PrivateMeans"] = "PrivateMeans"

    def sensitivity(self, table: TableSpec) -> float:
        return math.sqrt(len(_described_columns(table)))

    def _size(self, table: TableSpec) -> int:
        return sum(map(_sums_of_means, _described_columns(table)))

    def _values(self, units: Units, shares: NDArray[np.int64]) -> Iterator[Any]:
        for column in _described_columns(units.table):
            values = units.columns[column.name].take(units.rows)
            missing = is_missing(values)
            yield shares[missing].sum()
            if column.values is None:
                yield _fixed_sum(np.nan_to_num(_normalised(values, column)), shares)
            else:
                yield from np.bincount(values[~missing], shares[~missing], len(column.values))


class PrivateDeviations(PrivateQuestion):
    """For each number: Σ(min(|z − centre|, 1) − ½). A missing value has the distance 0."""

    kind: Literal["PrivateDeviations"] = "PrivateDeviations"
    centres: dict[str, Annotated[float, Field(ge=-1, le=1)]]

    def sensitivity(self, table: TableSpec) -> float:
        return math.sqrt(len(self.centres)) / 2

    def _size(self, table: TableSpec) -> int:
        return len(self.centres)

    def _values(self, units: Units, shares: NDArray[np.int64]) -> Iterator[Any]:
        """Yield the sum of each column's distances from its centre. Each distance is capped at 1 and reduced by 0.5."""
        numbers = {column.name: column for column in _described_columns(units.table) if column.is_number}
        for name, centre in self.centres.items():
            if name not in numbers:
                raise SumError(f"spec.table has no numeric column '{name}' with min and max")
            distances = np.abs(_normalised(units.columns[name].take(units.rows), numbers[name]) - centre)
            yield _fixed_sum(np.minimum(np.nan_to_num(distances), 1) - 0.5, shares)


@dataclass(frozen=True)
class NoisyMeans:
    """The total of `PrivateMeans`."""

    table: TableSpec
    learners: int
    units: int
    error: float
    """The standard deviation of the noise in each of `values`."""

    values: Mapping[str, list[float]]

    @classmethod
    def of(cls, table: TableSpec, total: Summands, noise: float) -> NoisyMeans:
        """Read the total. `noise` is each learner's noise multiplier."""
        learners = int(total.counts[0])
        wide = (number / SCALE for number in total.wide[1:])
        values = {column.name: list(islice(wide, _sums_of_means(column))) for column in _described_columns(table)}
        error = noise * PrivateMeans().sensitivity(table) * learners**0.5
        return cls(table=table, learners=learners, units=total.wide[0], error=error, values=values)

    def deviations(self, plan: TrainingPlan) -> PrivateDeviations:
        """Return the second question, which asks for each numeric column's distances from its estimated mean."""
        numbers = (column.name for column in _described_columns(self.table) if column.is_number)
        return PrivateDeviations(plan=plan, centres={name: self._centre(name) for name in numbers})

    def document(self, deviations: Summands, unit: str) -> StatisticsDocument:
        """Return the statistics.

        `deviations` is the total of the second question, which may lack a learner. `unit` is a PrivacyUnit.
        """
        units = deviations.wide[0]
        sums = iter(deviations.wide[1:])
        columns = []
        for column in _described_columns(self.table):
            missing = self._missing_count(column.name)
            fields: dict[str, Any] = {"count": self.units - missing, "missing": missing}
            if column.values is None:
                # Learners have subtracted 0.5 from each distance.
                mean_distance = next(sums) / SCALE / max(units, 1) + 0.5
                fields |= self._moments(column, mean_distance)
            else:
                counts = zip(column.values, self.values[column.name][1:], strict=True)
                fields["categories"] = [
                    CategoryCount(values=[name], count=self._clamped_count(n)) for name, n in counts
                ]
            columns.append(ColumnStatistics(name=column.name, learners=self.learners, **fields))
        return StatisticsDocument(
            learners=self.learners, rows=self.units, min_count=0, columns=columns, count_error=self.error, unit=unit
        )

    def _moments(self, column: ColumnSpec, distance: float) -> dict[str, Any]:
        """Return the fields of a number. `distance` is the mean over all units, also those without a value."""
        (middle, half_range) = _middle_and_half_range(column)
        present = self._present_count(column.name)
        centre = self._centre(column.name)
        deviation = _NORMAL * distance * self.units / present
        # With missing values, the divisor has noise, too.
        error = min(self.error * math.hypot(1, centre * (present < self.units)) / present, 1.0)
        return {
            "mean": middle + half_range * centre,
            "mean_error": half_range * error,
            "deviation": half_range * min(max(deviation, _LEAST_SCALE * error), 1.0),
            "too_few_rows": deviation < _LEAST_SCALE * error,
        }

    def _clamped_count(self, noisy: float) -> int:
        """Round a noisy count, and limit it to the range from 0 to the number of units."""
        return min(max(round(noisy), 0), self.units)

    def _missing_count(self, name: str) -> int:
        """Return the count of missing values, or 0 if it may be only noise.

        That noise would make the column's mean noisier.
        """
        noisy = self.values[name][0]
        return self._clamped_count(noisy) if noisy > _SIGNIFICANT * self.error else 0

    def _present_count(self, name: str) -> int:
        """Return the estimated number of units with a value. It is at least 1, so that it can be a divisor."""
        return max(self.units - self._missing_count(name), 1)

    def _centre(self, name: str) -> float:
        """Return the mean of z. If that is mostly noise, the middle between the bounds is the better guess."""
        present = self._present_count(name)
        if present > _LEAST_SCALE * self.error:
            return min(max(self.values[name][1] / present, -1.0), 1.0)
        return 0.0


def _sums_of_means(column: ColumnSpec) -> int:
    """Return how many values `PrivateMeans` has for a column."""
    return 1 + (len(column.values) if column.values else 1)


def _described_columns(table: TableSpec) -> list[ColumnSpec]:
    """Return the columns that have statistics. A number without bounds, which only the target may be, has none."""
    return [column for column in table.columns if column.values or None not in (column.min, column.max)]


def _middle_and_half_range(column: ColumnSpec) -> tuple[float, float]:
    """The value at which z is 0, and its distance from the bounds."""
    low = float(column.min or 0)
    high = float(column.max or 0)
    return (low + high) / 2, (high - low) / 2


def _normalised(values: NDArray[np.float64], column: ColumnSpec) -> NDArray[np.float64]:
    """Map a column's values to z in [-1, 1] by its declared bounds. Values beyond them are clipped."""
    middle, half_range = _middle_and_half_range(column)
    with np.errstate(all="ignore"):  # Bounds may be equal as floats.
        return np.clip((values - middle) / half_range, -1, 1)


def _fixed_sum(values: NDArray[np.float64], shares: NDArray[np.int64]) -> int:
    """Return the sum of the values times their rows' shares, in multiples of 1 / SCALE. Each product is truncated."""
    return int((values * shares).astype(np.int64).sum())
