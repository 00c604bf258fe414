"""Finds the estimates that rest on a small cell, by one rule for whole studies, subgroups and single sites. Pure.

A *cell* is a group of rows that a term compares: a value of a category or of a number with two values, or a combination
of such values in an interaction. It is small if a few persons are in it, have an event, or lack a binary outcome. The
variance of a log ratio is about the sum of the reciprocals of these counts, whether or not the model is adjusted. So a
confidence interval reveals the smallest of them.
"""

import math
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.disclosure.counts import is_small
from metisfl.extensions.analysis import Arrays, Rows
from metisfl_analyses.built_in import CODES, Counts, Floats
from metisfl_analyses.regression.coding import Coding
from metisfl_analyses.regression.model import RegressionModel

_PREFIX = "outcomes by "
_NOT_BINARY = "sites with other outcomes"

_MANY_VALUES = len(CODES)
"""The level of all of a site's rows in a numeric column that has more than two values there."""


def count_cells(model: RegressionModel, rows: Rows) -> dict[str, NDArray[Any]]:
    """Count a site's persons for each entry of `terms`: all, those with an event, and those without one.

    Each array has the shape (3, levels of the entry's first column, levels of its second one, …).
    """
    if _PREFIX not in rows.cache:
        outcome = model.outcome(rows)
        persons = model.persons(rows)
        levels = {}
        for name, column in model.design.columns.items():
            values = model.reader.values(rows, name)
            levels[name] = _levels_of_number(values) if column.is_number else values.astype(np.intp)

        sums: dict[str, NDArray[Any]] = {_NOT_BINARY: np.asarray(((outcome != 0) & (outcome != 1)).any())}
        for entry, columns in model.design.entries.items():
            shape = [len(column.values) if column.values else _MANY_VALUES + 1 for column in columns]
            cells = np.asarray(np.ravel_multi_index([levels[column.name] for column in columns], shape))
            counts = [
                _count(cells[chosen], None if persons is None else persons[chosen], math.prod(shape))
                for chosen in (np.ones(len(outcome), np.bool_), outcome != 0, outcome == 0)
            ]
            sums[_PREFIX + entry] = np.reshape(counts, (3, *shape))
        rows.cache[_PREFIX] = sums
    return dict(rows.cache[_PREFIX])


class SmallCells:
    """The small cells of a model, from the sums of `count_cells` for one site or for all."""

    def __init__(self, model: RegressionModel, sums: Arrays, min_count: int, *, of_outcomes: bool = True) -> None:
        """Without `of_outcomes`, a cell is only small if a few persons are in it."""
        self._model = model
        self.continuous: set[str] = set()
        """The numeric columns with more than two values. They do not divide the rows into cells."""

        is_share = model.spec.outcome is not None and model.spec.exposure is None and not sums[_NOT_BINARY]
        is_judged = [True, of_outcomes and (model.has_events or is_share), of_outcomes and is_share]
        self._min_count = min_count
        self._tables: list[tuple[list[str], Counts]] = []
        for entry, columns in model.design.entries.items():
            counts = sums[_PREFIX + entry]
            for axis, column in enumerate(columns, 1):
                levels = set(counts.nonzero()[axis])
                if column.is_number and (_MANY_VALUES in levels or len(levels) > 2):
                    self.continuous.add(column.name)
                    counts = counts.sum(axis=axis, keepdims=True)
            self._tables.append(([column.name for column in columns], counts[is_judged]))

    def counts(self, *columns: str) -> Counts:
        """Return the judged counts of a column or an interaction. The first axis has their kinds, of which the first is
        all persons, and each further axis has the levels of one column.
        """
        names, counts = next(table for table in self._tables if set(table[0]) == set(columns))
        return counts.transpose(0, *(1 + names.index(name) for name in columns))

    def among(self, compared: Mapping[str, Sequence[int]], coding: Coding) -> bool:
        """Return whether a comparison of these values, given as indices by column, rests on a small cell.

        A category that interacts with these columns is at its reference. Both values of a number always count.
        """
        for names, counts in self._tables:
            if compared.keys() <= set(names):
                chosen = np.asarray(is_small(counts, self._min_count).any(axis=0))
                for axis, name in enumerate(names):
                    if self._model.design.columns[name].values:
                        chosen = chosen.take(compared.get(name, [coding.reference(name)]), axis)
                if chosen.any():
                    return True
        return False

    def of_terms(self, coding: Coding) -> NDArray[np.bool_]:
        """Return a mask of the terms, without the intercept, that rest on a small cell."""
        return np.array([self.among(coding.compared(parts), coding) for parts in self._model.design.parts])


def _levels_of_number(values: Floats) -> NDArray[np.intp]:
    """Return each row's level. CODES are their own levels, so that a site with only one of them agrees with others."""
    lowest = values.min(initial=np.inf)
    highest = values.max(initial=-np.inf)
    if ((values != lowest) & (values != highest)).any():
        return np.full(len(values), _MANY_VALUES, np.intp)
    return np.asarray(values if {lowest, highest} <= set(CODES) else values > lowest, np.intp)


def _count(cells: NDArray[np.intp], persons: NDArray[np.intp] | None, size: int) -> Counts:
    """Count the rows in each of `size` cells. A person counts once in each cell."""
    return np.bincount(cells if persons is None else np.unique(persons * size + cells) % size, minlength=size)
