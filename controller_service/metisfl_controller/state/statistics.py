"""Stores a table's statistics, and the sums that lead to them until they are known."""

import json
import sqlite3
from dataclasses import dataclass

from metisfl_controller.state.database import transaction


@dataclass(frozen=True)
class StoredSum:
    """A sum that the controller knows, or may have learnt. It is never repeated with other contributors: the difference
    would be a single learner's values."""

    contributors: frozenset[str]
    total: bytes | None = None
    """The words of the total; None while its masks are being removed."""


class StatisticsTables:
    """Stores a table's statistics, and the sums that lead to them. All methods block.

    Each row belongs to a `declaration`: the fields of `spec.table` on which it depends. Rows of another declaration are
    ignored.
    """

    def __init__(self, database: sqlite3.Connection, uid: str) -> None:
        self._database = database
        self._uid = uid

    def statistics(self, declaration: str) -> str | None:
        """Return the stored StatisticsDocument as JSON, if there is one."""
        row = self._database.execute("SELECT document FROM statistics WHERE declaration = ?", (declaration,)).fetchone()
        return str(row[0]) if row else None

    def commit(self, declaration: str, document: str) -> None:
        """Store the statistics. The sums that led to them are overwritten, because they have small counts."""
        self._database.execute("PRAGMA secure_delete = ON")
        with transaction(self._database):
            self._database.execute("INSERT OR REPLACE INTO statistics VALUES (1, ?, ?)", (declaration, document))
            self._database.execute("DELETE FROM sums")

    def sums(self, declaration: str) -> dict[str, StoredSum]:
        """Return the stored sums by question, oldest first."""
        rows = self._database.execute(
            "SELECT question, contributors, total FROM sums WHERE uid = ? AND declaration = ? ORDER BY rowid",
            (self._uid, declaration),
        )
        return {question: StoredSum(frozenset(json.loads(names)), total) for question, names, total in rows}

    def write_sum(self, declaration: str, question: str, stored: StoredSum) -> None:
        self._database.execute(
            "INSERT OR REPLACE INTO sums VALUES (?, ?, ?, ?, ?)",
            (self._uid, declaration, question, json.dumps(sorted(stored.contributors)), stored.total),
        )
