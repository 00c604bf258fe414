"""Finds the inputs that only repeat the target, in other words, in finer steps or in another unit. Pure."""

from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.tables.preparation import is_missing
from metisfl_cli.projects.pooled_rows import PooledRows

_FEW_VALUES = 20
"""A column with more values can name the groups that share a target, such as schools, without repeating it."""

_LEAST_EVIDENCE = 20
"""The fewest rows that an input must get right, beyond those of the commonest target and one for each of its values."""

_EXCEPTIONS = 0.01
"""The share of these rows that may be wrong, as they are after typing errors."""

_EXCEPTIONS_OF_CLASS = 0.02
"""It is also enough if at most this share of each class is wrong."""


def how_repeated(name: str, rows: PooledRows) -> str | None:
    """Return words that say how an input repeats the target; None if it does not."""
    values = rows.column(name)
    missing = is_missing(values)
    if _tells_target(values, rows):
        return f"the value of '{name}' tells the target"
    if missing.any() and _tells_target(missing, rows):
        return f"whether '{name}' is empty tells the target"
    if values.dtype.kind == rows.target.dtype.kind == "f" and _has_same_order(values, rows):
        return f"'{name}' has exactly the order of the target"
    return None


def separates_classes(name: str, rows: PooledRows) -> bool:
    """Return whether a threshold on a number gives the two classes. That is no proof, because tasks can be easy."""
    values = rows.column(name)
    if values.dtype.kind != "f" or rows.target.dtype.kind == "f" or rows.target.max() != 1:
        return False
    first, second = (values[(rows.target == each) & ~np.isnan(values)] for each in (0, 1))
    if min(len(first), len(second)) < _LEAST_EVIDENCE:
        return False
    return bool(first.max() < second.min() or second.max() < first.min())


def _tells_target(values: NDArray[Any], rows: PooledRows) -> bool:
    """Return whether the rows with each of a few values have the same target."""
    distinct, codes = np.unique(values, return_inverse=True)
    classes = 0 if rows.target.dtype.kind == "f" else int(rows.target.max()) + 1
    if len(distinct) > max(_FEW_VALUES, classes + 1):
        return False
    targets, target_codes = np.unique(rows.target, return_inverse=True)
    # A person's further rows with the same values are no further evidence.
    cells = len(distinct) * len(targets)
    once_per_person = np.unique(rows.persons * cells + codes * len(targets) + target_codes) % cells
    counts = np.bincount(once_per_person, minlength=cells).reshape(len(distinct), len(targets))
    wrong_without = counts.sum() - counts.sum(axis=0).max()
    wrong_with = counts.sum() - counts.max(axis=1).sum()
    if wrong_without - len(distinct) < _LEAST_EVIDENCE:
        return False
    return bool(wrong_with <= _EXCEPTIONS * wrong_without) or _fits_each_class(counts)


def _fits_each_class(counts: NDArray[np.intp]) -> bool:
    """Return whether nearly all rows of each class have a value that stands for it. `counts` is (values, classes)."""
    sizes = counts.sum(axis=0)
    # Shares decide what a value stands for, because the exceptions of a large class can outnumber a rare one.
    meanings = (counts / sizes).argmax(axis=1)
    wrong = np.where(meanings[:, None] == np.arange(len(sizes)), 0, counts).sum(axis=0)
    return bool((wrong <= _EXCEPTIONS_OF_CLASS * sizes).all())


def _has_same_order(values: NDArray[np.float64], rows: PooledRows) -> bool:
    """Return whether many different numbers only rise or only fall with the target, as its logarithm does."""
    present = ~np.isnan(values)
    values, target = values[present], rows.target[present]
    if present.mean() < 0.5 or min(len(np.unique(values)), len(np.unique(target))) <= _FEW_VALUES:
        return False
    # A running total has the same order as its value of the day before.
    steps = np.diff(target)[np.diff(rows.files[present]) == 0]
    if (steps >= 0).all() or (steps <= 0).all():
        return False
    return any((np.diff(signed[np.lexsort((signed, target))]) >= 0).all() for signed in (values, -values))
