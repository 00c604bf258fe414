"""Chooses how a new project divides its rows, so that it can hold out whole persons even if there are few. Pure."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import product
from typing import NamedTuple

from metisfl.spec.table import TableSpec
from metisfl_learner.tables.errors import TableError
from metisfl_learner.tables.reading import TableRows
from metisfl_learner.tables.split import TableSplit
from metisfl_learner.tables.splitting import Share

_SHARES = (0.2, 0.3, 0.4, 0.5, 0.6, 0.1)


class Division(NamedTuple):
    learners: int
    """The number of learners that read each file."""

    held_out: float


def choose_division(table: TableSpec, files: Sequence[TableRows], learners: int) -> Division | None:
    """Return the first division that gives every learner training rows and holds out somebody, or None if none does.

    `learners` is the preferred number for each file. A person's side and partition follow from the identifier alone, so
    with a few persons, the usual division can fail by chance.
    """
    candidates = [Division(*pair) for pair in product(range(learners, 0, -1), _SHARES)]
    return next((each for each in candidates if table.person is None or _works(each, table, files)), None)


def _works(division: Division, table: TableSpec, files: Sequence[TableRows]) -> bool:
    parts = [rows.partition(index, division.learners) for rows in files for index in range(division.learners)]
    try:
        splits = [TableSplit.of(part, table, Share(0, division.held_out)) for part in parts]
    except TableError:  # A part has no rows.
        return False
    return all(len(split.train) for split in splits) and any(len(split.test) for split in splits)
