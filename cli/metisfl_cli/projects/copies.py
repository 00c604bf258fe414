"""Decides whether a new project keeps the copies of a row on one side of its split. Pure.

That is wrong if rows agree by chance: whole combinations of values would be held out, and the metrics be too bad.
"""

import math
from collections.abc import Sequence
from typing import Any

import numpy as np

from metisfl_reader.copies import expected_twins, have_copies
from metisfl_reader.digests import value_digests
from metisfl_reader.reading import TableRows

type Json = dict[str, Any]

_MOST_BY_CHANCE = 0.1
"""The share of the rows that may agree with another one by chance."""

_VALUES_OF_NUMBER = 10
"""A declaration does not say how many values a number has, so few are assumed."""

_UNEVENNESS = 10
"""Rows agree about this much more often than if all combinations of values were equally common."""


def with_rule_from_rows(table: Json, files: Sequence[TableRows]) -> Json:
    """Return the table with `copiesTogether`, unless the files' rows agree by chance."""
    if "person" in table or "time" in table:
        return table
    names = [column["name"] for column in table["columns"]]
    columns = (np.concatenate([rows.columns[name] for rows in files]) for name in names)
    twins = expected_twins(columns, sum(len(rows.numbers) for rows in files))
    if np.mean(-np.expm1(-twins)) > _MOST_BY_CHANCE or _share_with_rivals(table, files) > _MOST_BY_CHANCE:
        return table
    return table | {"copiesTogether": True}


def with_rule_from_declaration(table: Json, rows: int) -> Json:
    """Return the table with `copiesTogether` if its columns allow many more combinations than there are `rows`."""
    combinations = math.prod(_count_values(column, rows) for column in table["columns"])
    if "person" in table or "time" in table or combinations < _UNEVENNESS * rows / _MOST_BY_CHANCE:
        return table
    return table | {"copiesTogether": True}


def _count_values(column: Json, rows: int) -> int:
    if column["type"] == "Text":
        return rows**2
    if column["type"] == "Category":
        return len(column["values"])
    if "max" not in column:
        return _VALUES_OF_NUMBER
    return max(2, min(int(float(column["max"]) - float(column["min"])) + 1, _VALUES_OF_NUMBER))


def _share_with_rivals(table: Json, files: Sequence[TableRows]) -> float:
    """Return the share of the rows that have a copy, and whose inputs also occur with another target.

    Copying makes no such rows. They show chance even if columns depend on each other, as the facts about a county do.
    """
    names = [column["name"] for column in table["columns"] if column["name"] != table["target"]]
    inputs = np.concatenate([value_digests(rows.columns, names, len(rows.numbers)) for rows in files])
    targets = np.concatenate([value_digests(rows.columns, [table["target"]], len(rows.numbers)) for rows in files])
    _, first_rows, positions = np.unique(inputs + targets, return_index=True, return_inverse=True)
    has_rival = have_copies(inputs[first_rows])[positions]
    return float(np.mean(has_rival & have_copies(inputs + targets)))
