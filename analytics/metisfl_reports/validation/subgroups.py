"""Merges and withholds subgroups, until no small count follows from them and the total. Pure.

A value is a pair of a column and one of its values, and a group is a list of the indices of one column's values.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import groupby
from typing import TypeAlias

import numpy as np

from metisfl.api.documents import ValidationRow
from metisfl.disclosure.counts import is_small
from metisfl.metrics.intervals import OF_CELLS, Estimator
from metisfl.metrics.validation import CROSSED, SITES, SUBGROUPS, ValidationSums, with_merged_subgroups

Values: TypeAlias = Sequence[tuple[str, str]]


def merged_by_sites(values: Values, sites: Sequence[float], least: int) -> list[list[int]]:
    """Return groups that no site has, or at least `least`. `sites` has the number of sites with each value.

    The sites of two values may be the same, so a group only counts those of its most widespread value.
    """
    groups = []
    for _, indices in _by_column([column for column, _ in values]):
        groups += [[index] for index in indices if not sites[index]]
        present = [[index] for index in indices if sites[index]]
        groups += _merged(present, lambda group: max(sites[index] for index in group), least)
    return sorted(groups)


def subgroup_rows(
    sums: ValidationSums, values: Values, groups: Sequence[Sequence[int]], min_count: int, is_own_data: bool
) -> tuple[list[ValidationRow], list[str]]:
    """Return the rows that may be shown, and notes on what is left out. `sums` has an entry for each of the `groups`.

    Each class of a row has no examples, or those of at least `min_count` persons.
    """
    crossed = sums[CROSSED]
    sizes = np.einsum("iic->ic", crossed)

    def smallest_class(group: list[int]) -> float:
        counts = sizes[group].sum(axis=0).round(9)
        return float(counts.min() if len(counts) == 2 else counts[counts > 0].min())

    rows: list[ValidationRow] = []
    notes = []
    shown: list[list[list[int]]] = []
    for column, indices in _by_column([values[group[0]][0] for group in groups]):
        merged = _merged([[index] for index in indices if sizes[index].any()], smallest_class, min_count)
        if len(merged) < 2:
            notes.append(f"{column} has no subgroups: too few examples, events or sites have its values")
            continue
        # An empty cell of two columns can make one subgroup a part of another, so that they can be subtracted.
        tables = [table for earlier in shown for table in _cross_tables(crossed, merged, earlier) if table.any()]
        if any(is_small(table, min_count).any() and not table.all() for table in tables):
            notes.append(f"{column} has no subgroups: with those of an earlier column, they would reveal a small count")
            continue

        shown.append(merged)
        estimators = list(_estimators(with_merged_subgroups(sums, merged)))
        # One subgroup's cells follow from the others' and the total, so all show them or none does.
        hidden: set[str] = set()
        may_be_nested = any(table.min() < min_count for table in tables)
        if may_be_nested or min(each.fewest("cells") for each in estimators) < min_count:
            hidden |= OF_CELLS
        if may_be_nested or min(each.fewest("answers") for each in estimators) < min_count:
            hidden.add("accuracy")
        if is_own_data or estimators[0].is_regression:
            hidden.clear()
        if hidden:
            notes.append(f"{column} lacks the metrics that would reveal a small count of right or wrong answers")
        for group, estimator in zip(merged, estimators, strict=True):
            label = " or ".join(
                values[value][1] for value in sorted(i for part in group for i in groups[part] if sizes[part].any())
            )
            intervals = {name: each for name, each in estimator.intervals().items() if name not in hidden}
            rows.append(ValidationRow.of(label, estimator.examples, estimator.events, intervals, column=column))
    return rows, notes


def _by_column(columns: Sequence[str]) -> Iterator[tuple[str, list[int]]]:
    for column, indices in groupby(range(len(columns)), columns.__getitem__):
        yield column, list(indices)


def _merged(groups: list[list[int]], size: Callable[[list[int]], float], least: int) -> list[list[int]]:
    """Merge the two smallest groups until none is below `least`, or one is left.

    Of equal ones, the nearest is taken, because values such as stages have an order.
    """
    while len(groups) > 1 and size(smallest := min(groups, key=size)) < least:
        others = [group for group in groups if group != smallest]
        partner = min(others, key=lambda group: (size(group), abs(group[0] - smallest[0])))
        others.remove(partner)
        groups = sorted([*others, sorted(smallest + partner)])
    return groups


def _cross_tables(crossed: np.ndarray, rows: list[list[int]], columns: list[list[int]]) -> np.ndarray:
    """Return a lower bound of each class's persons in each pair of groups, with the shape (classes, rows, columns)."""
    cells = np.array([[crossed[np.ix_(row, column)].sum(axis=(0, 1)) for column in columns] for row in rows])
    return cells.round(9).transpose(2, 0, 1)


def _estimators(sums: ValidationSums) -> Iterator[Estimator]:
    names = [name for name in sums if name.startswith(SUBGROUPS) and name not in (SITES, CROSSED)]
    for index in range(len(sums[CROSSED])):
        yield Estimator({name.removeprefix(SUBGROUPS): sums[name][index] for name in names})
