"""Counts the rare values of a category as its value `other`, so that a declaration cannot ask for one name. Pure."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.spec.table import ColumnSpec, TableSpec
from metisfl_reader.reading import TableRows


def count_persons(codes: NDArray[Any], values: int, persons: NDArray[Any] | None) -> NDArray[np.intp]:
    """Return how many persons have each of a category's `values` codes. Without `persons`, each row is one."""
    present = codes >= 0
    codes = codes[present]
    if persons is not None:
        _, numbers = np.unique(persons[present], return_inverse=True)
        codes = np.unique(numbers * values + codes) % values
    return np.bincount(codes, minlength=values)


def with_rare_values_pooled(rows: TableRows, table: TableSpec, least: int) -> TableRows:
    """Return a whole file's rows with `other` in place of each value that fewer than `least` of its persons have."""
    assert rows.digests is not None
    persons = None if table.person is None else np.atleast_2d(rows.digests)[-1]
    columns = dict(rows.columns)
    for column in table.columns:
        if column.values and column.other is not None:
            codes = columns[column.name].copy()
            rare = np.flatnonzero(count_persons(codes, len(column.values), persons) < least)
            codes[np.isin(codes, rare)] = column.values.index(column.other)
            columns[column.name] = codes
    return replace(rows, columns=columns)


def with_only_other(rows: TableRows, columns: Sequence[ColumnSpec]) -> list[str]:
    """Return the names of the categories that have values, all of which count as `other`."""
    names = []
    for column in columns:
        if column.values and column.other is not None:
            counts = count_persons(rows.columns[column.name], len(column.values), persons=None)
            if counts[column.values.index(column.other)] == counts.sum() > 0:
                names.append(column.name)
    return names
