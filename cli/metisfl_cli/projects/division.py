"""Chooses how a new project divides its rows, so that it can hold out whole persons even if there are few. Pure."""

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from metisfl.spec.table import TableSpec
from metisfl.tables.date_parts import dates_of, sides_of
from metisfl_learner.tables.split import TableSplit
from metisfl_learner.tables.splitting import Share
from metisfl_reader.errors import TableError
from metisfl_reader.reading import TableRows

_SHARES = (0.2, 0.3, 0.4, 0.5, 0.6, 0.1)


class Division(NamedTuple):
    learners: int
    """The number of learners that read each file."""

    held_out: float
    min_count: int
    """The value of `table.minCount`. A learner with fewer training persons would send no statistics for the scaling."""


def choose_division(table: TableSpec, files: Sequence[TableRows], learners: int) -> Division | None:
    """Return a division that gives every learner training rows and holds out somebody, or None if there is none.

    `learners` is the preferred number for each file. A person's side and partition follow from the identifier alone, so
    with a few persons, the usual division can fail by chance.
    """
    if table.person is None:
        return Division(learners, _SHARES[0], table.min_count)
    divisions = filter(None, (_division_among(count, table, files) for count in range(learners, 0, -1)))
    return max(divisions, key=lambda division: (division.learners > 1, division.min_count), default=None)


def _only_evaluates(split: TableSplit, table: TableSpec, files: Sequence[TableRows]) -> bool:
    """Return whether these are the rows of one of several sites, and none of them is before `table.time`."""
    if table.time is None or len(files) == 1:
        return False
    earlier, _ = sides_of(dates_of(split.rows.columns, table), table.time)
    return not earlier.any()


def _division_among(learners: int, table: TableSpec, files: Sequence[TableRows]) -> Division | None:
    parts = [rows.partition(index, learners) for rows in files for index in range(learners)]
    for share in _SHARES:
        try:
            splits = [TableSplit.of(part, table, Share(0, share)) for part in parts]
        except TableError:  # A part has no rows.
            return None
        persons = [
            len(np.unique(split.names[split.train])) for split in splits if not _only_evaluates(split, table, files)
        ]
        if all(persons) and any(len(split.test) for split in splits):
            # One small site is no reason to protect the persons of the others less.
            has_large_site = len(files) > 1 and max(persons) >= table.min_count
            return Division(learners, share, table.min_count if has_large_site else min(table.min_count, *persons))
    return None
