"""Stores how far the analyses have come: their contributors, and the current question or the result of each.

The totals of steps are not stored, because they have small counts. A restarted controller asks the same question of the
same contributors again, which gives the same total and reveals nothing new.
"""

import json
import sqlite3

from metisfl.api.analyses import AnalysesDocument
from metisfl_controller.state.statistics import StoredSum


class AnalysisTables:
    """The tables `census` and `analyses`. All methods block."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database

    def resume(self, declaration: str) -> StoredSum | None:
        """Return the stored census, or None if the analyses have to start from the beginning.

        `declaration` contains the fields of the spec on which the results depend. A census and results that were stored
        for other fields are deleted.
        """
        query = "SELECT contributors, total FROM census WHERE declaration = ?"
        if (row := self._database.execute(query, (declaration,)).fetchone()) is not None:
            return StoredSum(frozenset(json.loads(row[0])), row[1])
        self._database.execute("DELETE FROM census")
        self._database.execute("DELETE FROM analyses")
        return None

    def write_census(self, declaration: str, census: StoredSum) -> None:
        row = (declaration, json.dumps(sorted(census.contributors)), census.total)
        self._database.execute("INSERT OR REPLACE INTO census VALUES (1, ?, ?, ?)", row)

    def question(self, name: str) -> str | None:
        """Return the current `Step` of an analysis as JSON, or None if the analysis has not begun or has its result."""
        row = self._database.execute("SELECT question FROM analyses WHERE name = ?", (name,)).fetchone()
        return row[0] if row else None

    def write(self, position: int, name: str, *, question: str | None = None, result: str | None = None) -> None:
        """Replace the question of an analysis by the next one, or by its result."""
        self._database.execute("PRAGMA secure_delete = ON")
        self._database.execute(
            "INSERT OR REPLACE INTO analyses VALUES (?, ?, ?, ?)", (position, name, question, result)
        )

    def results(self) -> AnalysesDocument:
        rows = self._database.execute("SELECT name, result FROM analyses WHERE result IS NOT NULL ORDER BY position")
        return AnalysesDocument.model_validate({name: json.loads(result) for name, result in rows})
