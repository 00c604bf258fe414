"""The two sums behind a table's statistics: what each learner adds to them, and how their totals are read."""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass
from fractions import Fraction
from typing import Annotated, Any, Literal, TypeAlias

import numpy as np
from numpy.typing import NDArray
from pydantic import BaseModel, Field, FiniteFloat, TypeAdapter

from metisfl.spec.table import TableSpec
from metisfl.tables.preparation import Columns, is_missing
from metisfl.wire.sums import MAX_COUNT, Shape, SumError, Summands

CELLS = 1024
"""Of a fine histogram. Near the mean, a cell is 0.008 deviations wide."""

_REACH = 4.0
"""The inner cells reach sinh(4) = 27 deviations from the mean."""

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


@dataclass(frozen=True)
class Totals:
    """The sum of `Moments`. It may have small counts, and must not be shown."""

    learners: int
    rows: int
    columns: dict[str, ColumnTotals]


class Moments(BaseModel):
    """Counts, and the sums of each number and of its square."""

    kind: Literal["Moments"] = "Moments"

    def shape(self, table: TableSpec) -> Shape:
        numbers = sum(column.is_number for column in table.columns)
        return Shape(1 + 2 * numbers, 1 + sum(3 + len(column.values or ()) for column in table.columns))

    def answer(self, table: TableSpec, columns: Columns, rows: NDArray[np.intp]) -> Summands:
        # Unlike a count, a wide number of rows cannot wrap around.
        wide, counts = [len(rows)], [1]
        for column in table.columns:
            values = _counted(columns[column.name][rows], table.min_count)
            counts += [1, len(values), len(rows) - len(values)] if len(values) else [0, 0, 0]
            if column.values is None:
                wide += _power_sums(values)
            else:
                counts += np.bincount(values, minlength=len(column.values)).tolist()
        return Summands(tuple(wide), np.array(counts, np.int64))

    def totals(self, table: TableSpec, total: Summands) -> Totals:
        """Raises SumError if there are too many rows."""
        wide, counts = iter(total.wide), iter(total.counts.tolist())
        rows, learners, columns = next(wide), next(counts), {}
        if rows >= MAX_COUNT:
            raise SumError(f"the tables have {rows} rows, and statistics allow fewer than {MAX_COUNT}")
        for column in table.columns:
            contributors, count, missing, *categories = (next(counts) for _ in range(3 + len(column.values or ())))
            moments = _mean_and_deviation(count, wide) if column.is_number else ()
            columns[column.name] = ColumnTotals(contributors, count, missing, categories, *moments)
        return Totals(learners, rows, columns)


class Grid(BaseModel):
    """The cells of a fine histogram. Their edges are centre + width · sinh(t), for evenly spaced t."""

    centre: FiniteFloat
    width: Annotated[FiniteFloat, Field(gt=0)]

    @property
    def edges(self) -> NDArray[np.float64]:
        """Between the cells. The first and the last cell are open."""
        return self.centre + self.width * np.sinh(np.linspace(-_REACH, _REACH, CELLS - 1))

    def count(self, values: NDArray[np.float64]) -> NDArray[np.int64]:
        positions = (np.arcsinh((values - self.centre) / self.width) + _REACH) * ((CELLS - 2) / (2 * _REACH)) + 1
        return np.bincount(np.clip(positions, 0, CELLS - 1).astype(np.intp), minlength=CELLS)


class Histograms(BaseModel):
    """A fine histogram of each number that is not constant, around the mean of all learners."""

    kind: Literal["Histograms"] = "Histograms"
    grids: dict[str, Grid]

    @classmethod
    def after(cls, totals: Totals) -> Histograms:
        varying = {name: column for name, column in totals.columns.items() if column.deviation}
        return cls(grids={name: Grid(centre=each.mean, width=each.deviation) for name, each in varying.items()})

    def shape(self, table: TableSpec) -> Shape:
        """Raises SumError if the table has no such numbers."""
        if unknown := self.grids.keys() - {column.name for column in table.columns if column.is_number}:
            raise SumError(f"spec.table has no number '{min(unknown)}'")
        # The first value is always zero. It shows if a mask is left over.
        return Shape(1, CELLS * len(self.grids))

    def answer(self, table: TableSpec, columns: Columns, rows: NDArray[np.intp]) -> Summands:
        counts = np.zeros(self.shape(table).counts, np.int64)
        for cells, (name, grid) in zip(counts.reshape(-1, CELLS), self.grids.items(), strict=True):
            cells[:] = grid.count(_counted(columns[name][rows], table.min_count))
        return Summands((0,), counts)

    def totals(self, total: Summands) -> dict[str, NDArray[np.int64]]:
        return dict(zip(self.grids, total.counts.reshape(-1, CELLS), strict=True))


Question: TypeAlias = Annotated[Moments | Histograms, Field(discriminator="kind")]

_QUESTION: TypeAdapter[Question] = TypeAdapter(Question)


def read_question(text: str | bytes) -> Question:
    """From JSON. Raises ValueError."""
    return _QUESTION.validate_json(text)


def _counted(values: NDArray[Any], min_count: int) -> NDArray[Any]:
    """The values that are not missing; none if there are so few that a sum could reveal them."""
    present = values[~is_missing(values)]
    return present if len(present) >= min_count else present[:0]


def _power_sums(values: NDArray[np.float64]) -> list[int]:
    """Σx and Σx². They are taken around the mean and moved with exact fractions: squares of large values, such as
    timestamps, would lose the deviation in float64."""
    if not len(values):
        return [0, 0]
    centre = values.mean()
    residuals = values - centre
    mean, first, second = (Fraction(float(each)) for each in (centre, residuals.sum(), np.square(residuals).sum()))
    sums = (first + len(values) * mean, second + 2 * mean * first + len(values) * mean**2)
    return [round(each * _UNIT) for each in sums]


def _mean_and_deviation(count: int, sums: Iterator[int]) -> tuple[float | None, float | None]:
    first, second = Fraction(next(sums), _UNIT), Fraction(next(sums), _UNIT)
    if not count:
        return None, None
    mean = first / count
    deviation = math.sqrt(max(float(second / count - mean**2), 0.0))
    # Less is the rounding error of a constant column.
    return float(mean), deviation if deviation > max(1e-15 * abs(mean), 1e-24) else 0.0
