"""Merges and withholds subgroups, until no small count follows from them and the total. Pure.

A value is a pair of a column and one of its values, and a group is a list of the indices of one column's values.
"""

from collections.abc import Callable, Sequence
from itertools import chain, groupby

import numpy as np

from metisfl.api.documents import ValidationRow
from metisfl.metrics.intervals import Estimator
from metisfl.metrics.validation import CROSSED, OF_EACH_SUBGROUP, SUBGROUPS, Floats, Grouping, ValidationSums

type Values = Sequence[tuple[str, str]]


def merged_by_sites(values: Values, sites: Floats, least: int) -> Grouping:
    """Return groups that no site has, or at least `least`. `sites` has the number of sites with each value.

    The sites of two values may be the same, so a group only counts those of its most widespread value.
    """
    grouping = []
    for _, indices in groupby(range(len(values)), lambda index: values[index][0]):
        groups = [[index] for index in indices]
        present = _merged([group for group in groups if sites[group].any()], lambda group: sites[group].max(), least)
        grouping.append(sorted(present + [group for group in groups if not sites[group].any()]))
    return grouping


def merged_by_persons(grouping: Grouping, sizes: Floats, min_count: int) -> Grouping:
    """Drop empty groups, and merge the others until no class is that of a few persons. `sizes` are their SIZES."""
    by_first_value = {group[0]: size for group, size in zip(chain.from_iterable(grouping), sizes, strict=True)}

    def smallest_class(group: list[int]) -> float:
        counts = np.sum([by_first_value[value] for value in group if value in by_first_value], axis=0).round(9)
        return float(counts.min() if len(counts) == 2 else counts[counts > 0].min())

    present = ([group for group in groups if by_first_value[group[0]].any()] for groups in grouping)
    return [_merged(groups, smallest_class, min_count) for groups in present]


def subgroup_rows(
    sums: ValidationSums, values: Values, grouping: Grouping, min_count: int, is_own_data: bool
) -> tuple[list[ValidationRow], list[str]]:
    """Return the rows that may be shown, and notes on what is left out. `sums` are merged by `grouping`."""
    names = [name for name in OF_EACH_SUBGROUP if SUBGROUPS + name in sums]
    of_groups = zip(*(sums[SUBGROUPS + name] for name in names), strict=True)
    rows: list[ValidationRow] = []
    notes = []
    shown: list[int] = []
    for index, groups in enumerate(grouping):
        column = values[groups[0][0]][0]
        estimators = [Estimator(dict(zip(names, next(of_groups), strict=True))) for _ in groups]
        if len(groups) < 2:
            notes.append(f"{column} has no subgroups: too few examples, events or sites have its values")
            continue
        # Without an example for some pair, one subgroup can be a part of another, so that they can be subtracted.
        if not (is_own_data or sums[CROSSED][index, shown].all()):
            notes.append(f"{column} has no subgroups: with those of an earlier column, they could reveal a small count")
            continue
        shown.append(index)

        # One subgroup's cells follow from the others' and the total, so all show them or none does.
        hidden = set() if is_own_data else set().union(*(each.revealing(min_count) for each in estimators))
        if hidden:
            notes.append(f"{column} lacks the metrics that would reveal a small count of right or wrong answers")
        for group, estimator in zip(groups, estimators, strict=True):
            label = " or ".join(values[value][1] for value in group)
            intervals = {name: each for name, each in estimator.intervals().items() if name not in hidden}
            rows.append(ValidationRow.of(label, estimator.examples, estimator.events, intervals, column=column))
    return rows, notes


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
