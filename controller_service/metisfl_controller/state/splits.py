"""Stores which learners hold out the rows of their tables by position, as release 0.2 did.

A learner that has trained with that split keeps it. With another one, it would evaluate on rows that it has trained on.
"""

import sqlite3
from contextlib import closing, suppress
from pathlib import Path

EVERYONE = ""
"""Stands for all learners of a run that an earlier release has begun."""


class SplitTable:
    """The table `splits`. All methods block."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database

    def begin(self) -> set[str]:
        """Return the learners that split by position, and record whether an earlier release has begun the run.

        Call this before the first round of a controller.
        """
        learners = _learners_split_by_position(self._database)
        self._database.execute("INSERT OR IGNORE INTO splits VALUES (?, ?)", (EVERYONE, EVERYONE in learners))
        return learners


def began_by_position(history: Path) -> bool:
    """Return whether an earlier release, which held out rows by position, has begun this run.

    This can be called before a controller opens the history. A damaged history gives False, and the controller reports
    it.
    """
    with (
        suppress(sqlite3.Error),
        closing(sqlite3.connect(f"{history.resolve().as_uri()}?mode=rw", uri=True)) as database,
    ):
        return EVERYONE in _learners_split_by_position(database)
    return False


def _learners_split_by_position(database: sqlite3.Connection) -> set[str]:
    """Return the learners that hold out rows by position, with `EVERYONE` if an earlier release began the run."""
    has_table = database.execute("SELECT 1 FROM sqlite_master WHERE name = 'splits'").fetchone()
    rows = dict(database.execute("SELECT learner, by_position FROM splits")) if has_table else {}

    # Rounds without a row for EVERYONE can only come from an earlier release.
    has_rounds = database.execute("SELECT 1 FROM rounds LIMIT 1").fetchone() is not None
    rows.setdefault(EVERYONE, has_rounds)
    return {learner for learner, by_position in rows.items() if by_position}
