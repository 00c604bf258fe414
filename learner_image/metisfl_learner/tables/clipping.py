"""Reads a table for a private study, in which a value that the declaration does not allow is not refused.

The federation chooses the declaration, so a refusal would answer without noise whether any row is beyond a bound.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.api.warnings import WarningReason
from metisfl.spec.table import ColumnSpec
from metisfl_learner.tables.categories import ABSENT, UNKNOWN
from metisfl_learner.tables.options import FileOptions
from metisfl_learner.tables.reading import TableRows, read_rows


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

    An unknown value of `outcomes` is still refused. Dropping its rows would show in the number of examples.
    """
    # The digests of rows must not depend on the bounds, so values are clipped afterwards.
    unbounded = [column.model_copy(update={"min": None, "max": None}) for column in columns]
    lenient = {column.name for column in columns if column.name not in outcomes}
    rows = read_rows(source, unbounded, options, log, lenient=lenient, **arguments)
    beyond = ", ".join(_counts_beyond(rows, columns))
    if not beyond:
        return rows
    values = {column.name: _clipped(rows.columns[column.name], column) for column in columns}
    message = (
        "values beyond min or max are clipped, and values that a category does not declare are taken as missing; "
        "check units, spellings and codes for missing values"
    )
    private_text = f"{rows.name}: {beyond}"
    warning = (WarningReason.VALUES_BEYOND_BOUNDS.value, message, private_text)
    log(f"{message} ({private_text})")
    return replace(rows, columns=values, warnings=[*rows.warnings, warning])


def _clipped(values: NDArray[Any], column: ColumnSpec) -> NDArray[Any]:
    """Return a column with its numbers clipped to their bounds, or with its unknown categories as missing."""
    if column.values is None:
        return values.clip(*_bounds(column))
    return values.clip(ABSENT, None)  # UNKNOWN is below ABSENT.


def _bounds(column: ColumnSpec) -> tuple[float, float]:
    return float(column.min or "-inf"), float(column.max or "inf")


def _counts_beyond(rows: TableRows, columns: Sequence[ColumnSpec]) -> Iterator[str]:
    """Yield, for a message, how many values of each column are beyond its bounds or are not declared."""
    for column in columns:
        values = rows.columns[column.name]
        low, high = _bounds(column)
        is_beyond = (values < low) | (values > high) if column.values is None else values == UNKNOWN
        if count := np.count_nonzero(is_beyond):
            yield f"{count} in '{column.name}'"
