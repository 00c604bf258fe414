"""Finds out whether a target follows a date. Pure.

If it does, a random split tests a model on days between those that it was trained on, which is much easier than a
forecast. Rows that are neighbours in time then have more similar targets than other pairs of rows.
"""

import re
from collections.abc import Sequence
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.spec.table import comparable
from metisfl.tables.preparation import is_missing
from metisfl_cli.projects.pooled_rows import ranks_of

_NEAR_SHARE = 0.7
"""Neighbours in time may differ by at most this share of the difference between other rows."""

_STANDARD_ERRORS = 4
_LEAST_PAIRS = 20

_DECADE = 3652
"""Only rows of one decade are compared. That leaves out most of what the age explains, if a date is that of birth."""

_CROWDED = 10
"""A date with so many times the usual number of rows is a placeholder, or the end of a study's follow-up."""

_BIRTH = re.compile(r"birth(?!s)|(?<![a-z])(dob|born|bday|brthdtc?)(?![a-z])|geb(urt|dat)|naissance|nacimiento")


class DatedRows(NamedTuple):
    days: NDArray[np.float64]
    target: NDArray[Any]
    """Numbers as floats, or classes as integers."""

    files: NDArray[np.intp]
    persons: NDArray[Any]


def names_birth(heading: str) -> bool:
    """Return whether a date is that of a person's birth, which stands for an age and not for the time of a row."""
    return _BIRTH.search(comparable(heading)) is not None


def follows_date(rows: DatedRows, categories: Sequence[NDArray[Any]]) -> bool:
    """Return whether the target follows the date within the files, or within their weekdays or a category's values.

    The differences between shops, or between Sundays and Mondays, would hide the course of each.
    """
    usable = np.flatnonzero(~np.isnan(rows.days) & ~is_missing(rows.target))
    if len(usable) < _LEAST_PAIRS:
        return False
    _, positions, counts = np.unique(rows.days[usable], return_inverse=True, return_counts=True)
    usable = usable[counts[positions] <= _CROWDED * np.median(counts)]
    # Rows of the same date must be in no particular order, although the file may be sorted by its target.
    shuffled = np.random.default_rng(0).permutation(usable)
    by_date = shuffled[np.argsort(rows.days[shuffled], kind="stable")]

    decades = (rows.days - rows.days[usable].min()) // _DECADE
    weekdays = np.floor(rows.days) % 7
    target = ranks_of(rows.target) if rows.target.dtype.kind == "f" else rows.target
    for category in (rows.files, weekdays, *categories):
        groups = np.stack([category, decades, rows.files])
        near = _differences(target, by_date, groups, rows.persons)
        far = _differences(target, shuffled, groups, rows.persons)
        if min(len(near), len(far)) < _LEAST_PAIRS:
            continue
        standard_error = np.sqrt(near.var() / len(near) + far.var() / len(far))
        is_certain = far.mean() - near.mean() > _STANDARD_ERRORS * standard_error
        if is_certain and near.mean() <= _NEAR_SHARE * far.mean():
            return True
    return False


def _differences(
    target: NDArray[Any], order: NDArray[np.intp], groups: NDArray[Any], persons: NDArray[Any]
) -> NDArray[np.float64]:
    """Return how much the target differs between each row of `order` and the next of its group, of another person.

    `groups` has a line for each key that the rows of a group share.
    """
    grouped = order[np.lexsort(groups[:, order])]
    first, second = grouped[:-1], grouped[1:]
    is_pair = (groups[:, first] == groups[:, second]).all(axis=0) & (persons[first] != persons[second])
    steps = (target[first] - target[second])[is_pair]
    return np.asarray(steps**2 if target.dtype.kind == "f" else steps != 0, np.float64)
