"""Reads a table for a private study, in which a value that the declaration does not allow is not refused.

The federation chooses the declaration, so a refusal would answer without noise whether any row is beyond a bound.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.api.warnings import WarningReason
from metisfl.spec.table import ColumnSpec
from metisfl_reader.categories import ABSENT, UNKNOWN
from metisfl_reader.options import FileOptions
from metisfl_reader.reading import TableRows, read_rows

CLIPPED = (
    "values beyond min or max are clipped, and values that a category does not declare are taken as missing; "
    "check units, spellings and codes for missing values"
)


def read_clipped(
    source: Any,
    columns: Sequence[ColumnSpec],
    options: FileOptions,
    log: Callable[[str], None],
    *,
    outcomes: Collection[str] = (),
    **arguments: Any,
) -> TableRows:
    """Read like `read_rows`, but move numbers to their nearest bound, and treat unknown categories as missing.

    An unknown value of `outcomes` is still refused. Dropping its rows would show in the number of examples. The
    warning of changed values is in the rows' `warnings`, and is not logged.
    """
    # The digests of rows must not depend on the bounds, so values are clipped afterwards.
    lenient = {column.name for column in columns if column.name not in outcomes}
    rows = read_rows(source, without_bounds(columns), options, log, lenient=lenient, **arguments)
    rows, counts = clip(rows, columns)
    if not counts:
        return rows
    warning = (WarningReason.VALUES_BEYOND_BOUNDS.value, CLIPPED, describe_clipped(rows.name, counts))
    return replace(rows, warnings=[*rows.warnings, warning])


def without_bounds(columns: Sequence[ColumnSpec]) -> list[ColumnSpec]:
    return [
        column.model_copy(update={"min": None, "max": None}) if column.min or column.max else column
        for column in columns
    ]


def clip(rows: TableRows, columns: Sequence[ColumnSpec]) -> tuple[TableRows, dict[str, int]]:
    """Return the rows with these columns clipped, and the number of changed values in each column that has some."""
    counts = {column.name: count for column in columns if (count := _count_beyond(rows.columns[column.name], column))}
    if not counts:
        return rows, counts
    values = {column.name: _clipped(rows.columns[column.name], column) for column in columns if not column.is_text}
    return replace(rows, columns={**rows.columns, **values}), counts


def describe_clipped(file: str, counts: Mapping[str, int]) -> str:
    return f"{file}: " + ", ".join(f"{count} in '{name}'" for name, count in counts.items())


def _clipped(values: NDArray[Any], column: ColumnSpec) -> NDArray[Any]:
    """Return a column with its numbers clipped to their bounds, or with its unknown categories as missing."""
    if column.values is None:
        return values.clip(*_bounds(column))
    return values.clip(ABSENT, None)  # UNKNOWN is below ABSENT.


def _bounds(column: ColumnSpec) -> tuple[float, float]:
    if not column.is_number:
        return -np.inf, np.inf  # The bounds of a date are those of its year, which `Derivation` applies.
    return float(column.min or "-inf"), float(column.max or "inf")


def _count_beyond(values: NDArray[Any], column: ColumnSpec) -> int:
    """Return how many values of a column are beyond its bounds or are not declared."""
    if column.values is None and column.min is None and column.max is None:
        return 0
    low, high = _bounds(column)
    return int(np.count_nonzero((values < low) | (values > high) if column.values is None else values == UNKNOWN))
