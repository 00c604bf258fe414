"""Finds a column that seems to identify persons, whatever its heading is. Pure.

The values of such a column form many small groups of rows, within which another column hardly changes. That also holds
for an age and its square. But neighbouring ages have similar squares, whereas persons with neighbouring identifiers
differ as much as any two.
"""

import re
from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.spec.table import comparable
from metisfl.tables.preparation import Columns, is_missing
from metisfl_cli.projects.pooled_rows import ranks_of

LEAST_GROUPS = 20
_LARGEST_GROUP = 50
"""The most rows of a typical person. Larger groups can also be places or products: see `recognised_groups`."""

LARGEST_SHARE = 0.2
"""A value that more than this share of the rows have is no person's."""

_REPEATED_SHARE = 0.6
"""At least this share of the rows must be in groups of two or more."""

_CONSTANT = 0.2
UNRELATED = 0.6
"""A column is constant for a person if its variance within groups is at most _CONSTANT times that between neighbouring
groups, and if the latter is at least UNRELATED times its whole variance."""

_LEAST_CHANGES = 10
"""It must also differ between so many neighbouring groups, which a few rare values cannot do by chance."""

MOST_COLUMNS = 100
MOST_ROWS = 200_000
"""Only the first rows of the files are examined, so many in all."""

_PERIOD = re.compile(r"(\b|(?<=[a-z]{3}))(year|yr|quarter|month|week|day|hour|date|time|period)s?\b")
"""A period also groups rows, which share its weather or its weekday."""


class PersonColumn(NamedTuple):
    name: str
    constant: str
    """The column that changes least within the rows of each person."""


def names_period(heading: str) -> bool:
    return _PERIOD.search(comparable(heading)) is not None


def find_person(files: Sequence[Columns], candidates: Sequence[str], others: Sequence[str]) -> PersonColumn | None:
    """Return the one of `candidates` that seems to identify persons; None if none does.

    `others` are the columns that may be constant for a person. Of several candidates, the one with the most groups is
    chosen, because a person's year of birth forms groups too.
    """
    rows_per_file = MOST_ROWS // len(files)
    columns = {
        name: [file[name][:rows_per_file] for file in files]
        for name in (*candidates[:MOST_COLUMNS], *others[:MOST_COLUMNS])
    }
    grouped = {
        name: groups
        for name in candidates[:MOST_COLUMNS]
        if not names_period(name) and (groups := _small_groups(columns[name])) is not None
    }
    if not grouped:
        return None

    ranks = {name: ranks_of(np.concatenate(columns[name])) for name in others[:MOST_COLUMNS]}
    for name in sorted(grouped, key=lambda name: -len(grouped[name].starts)):
        changes = {other: grouped[name].change_within(ranks[other]) for other in ranks if other != name}
        constant = [other for other, change in changes.items() if change <= _CONSTANT]
        if constant:
            return PersonColumn(name, min(constant, key=changes.__getitem__))
    return None


class _Groups(NamedTuple):
    """The rows that share their value with others, and two rows with which each of them is compared."""

    rows: NDArray[np.intp]
    in_same_group: NDArray[np.intp]
    in_next_group: NDArray[np.intp]
    starts: NDArray[np.intp]
    """The position of each group's first row in `rows`."""

    def change_within(self, ranks: NDArray[np.float64]) -> float:
        """Return a column's variance within groups, relative to that between neighbouring groups.

        It is infinite if the neighbours are too alike to show anything.
        """
        own = ranks[self.rows]
        within = (own - ranks[self.in_same_group]) ** 2
        between = (own - ranks[self.in_next_group]) ** 2
        if np.count_nonzero(within >= 0) < LEAST_GROUPS or np.count_nonzero(between[self.starts] > 0) < _LEAST_CHANGES:
            return np.inf
        if np.nanmean(between) / 2 < UNRELATED * np.nanvar(own):
            return np.inf
        return float(np.nanmean(within) / np.nanmean(between))


def _small_groups(files: Sequence[NDArray[Any]]) -> _Groups | None:
    """Return the groups of rows with the same value in one file; None unless there are many small ones."""
    values = np.concatenate(files)
    if is_missing(values).any() or (values != np.floor(values)).any() or len(np.unique(values)) < LEAST_GROUPS:
        return None
    file_numbers = np.repeat(np.arange(len(files)), [len(each) for each in files])
    order = np.lexsort((values, file_numbers))
    boundaries = np.flatnonzero((np.diff(values[order]) != 0) | (np.diff(file_numbers) != 0)) + 1
    all_sizes = np.diff(boundaries, prepend=0, append=len(values))
    rows = order[np.repeat(all_sizes > 1, all_sizes)]
    sizes = all_sizes[all_sizes > 1]
    if len(sizes) < LEAST_GROUPS or len(rows) < _REPEATED_SHARE * len(values):
        return None
    group = np.repeat(np.arange(len(sizes)), sizes)
    if np.median(sizes[group]) > _LARGEST_GROUP or sizes.max() > LARGEST_SHARE * len(values):
        return None

    starts = np.cumsum(sizes) - sizes
    # Half a group further on, a column that drifts over a person's rows has had time to change.
    further = np.arange(len(rows)) - starts[group] + sizes[group] // 2
    # A column that only differs between the files shows nothing, so a file's last group is followed by its first.
    files_of_groups = file_numbers[rows[starts]]
    first, end = (np.searchsorted(files_of_groups, files_of_groups[group], side) for side in ("left", "right"))
    next_group = np.where(group + 1 < end, group + 1, first)
    in_same_group = rows[starts[group] + further % sizes[group]]
    in_next_group = rows[starts[next_group] + further % sizes[next_group]]
    return _Groups(rows, in_same_group, in_next_group, starts)
