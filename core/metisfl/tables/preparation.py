"""How the columns of a table become the inputs of a model: the same at every site, and in prediction."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Self, TypeAlias

import numpy as np
from numpy.typing import NDArray
from pydantic import BaseModel, ConfigDict

from metisfl.spec.table import ColumnSpec, Scaling, TableSpec

Columns: TypeAlias = Mapping[str, NDArray[Any]]
"""Arrays of equal length, by their declared names. Numbers are float64, and NaN where they are missing. Categories are
indices into their declared values, and -1 where they are missing."""


def is_missing(values: NDArray[Any]) -> NDArray[np.bool_]:
    """Which values of one of `Columns` are missing."""
    missing: NDArray[np.bool_] = np.isnan(values) if values.dtype.kind == "f" else values < 0
    return missing


class NumberPreparation(BaseModel):
    """A number x becomes (x − offset) / scale."""

    model_config = ConfigDict(frozen=True)

    offset: float = 0.0
    scale: float = 1.0
    fill: float | None = None
    """Replaces a missing x. None: no value may be missing."""


class Preparation(BaseModel):
    """Numbers are filled and scaled. Categories are one-hot encoded, with all zeros for a missing value."""

    model_config = ConfigDict(frozen=True)

    table: TableSpec
    numbers: dict[str, NumberPreparation]

    @classmethod
    def of(cls, table: TableSpec) -> Self:
        numbers = {column.name: _of_number(column, table.scaling) for column in table.inputs if column.is_number}
        return cls(table=table, numbers=numbers)

    @property
    def features(self) -> list[str]:
        """The names of the model's inputs, such as "age" and "stage=II"."""
        return [
            name
            for column in self.table.inputs
            for name in ([f"{column.name}={value}" for value in column.values] if column.values else [column.name])
        ]

    def inputs(self, columns: Columns, rows: NDArray[np.intp]) -> NDArray[np.float32]:
        """These rows as an array of shape (rows, features)."""
        # Filled by feature, which is contiguous in this order.
        inputs = np.zeros((len(self.features), len(rows)), np.float32)
        at = 0
        for column in self.table.inputs:
            values = columns[column.name][rows]
            if column.values is None:
                number = self.numbers[column.name]
                if number.fill is not None:
                    values[np.isnan(values)] = number.fill
                inputs[at] = (values - number.offset) / number.scale
            else:
                known = np.flatnonzero(values >= 0)
                inputs[at + values[known], known] = 1
            at += len(column.values) if column.values else 1
        return np.ascontiguousarray(inputs.T)


def _of_number(column: ColumnSpec, scaling: Scaling) -> NumberPreparation:
    if column.min is None or column.max is None:
        return NumberPreparation()
    low, high = float(column.min), float(column.max)
    middle = (low + high) / 2
    if scaling is Scaling.RANGE:
        return NumberPreparation(offset=middle, scale=(high - low) / 2, fill=middle)
    return NumberPreparation(fill=middle)
