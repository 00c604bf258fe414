"""The table with copies of the learners' code and parameters: see `metisfl.user_code.kept_code`."""

import sqlite3

from metisfl.project.exported_code import for_export
from metisfl.spec import FederationSpec
from metisfl.user_code.kept_code import CodeCopy, CodeFiles, CodeHistory
from metisfl_controller.state.database import transaction


class CodeCopies:
    """Records which code and parameters the coming rounds use."""

    def __init__(self, database: sqlite3.Connection, code: CodeFiles) -> None:
        self._database = database
        self._code = code

    def record(self, spec: FederationSpec) -> None:
        """Keep a copy for the rounds to come, unless the run has ended or nothing has changed."""
        database = self._database
        if database.execute("SELECT 1 FROM federation WHERE state = ''").fetchone() is None:
            return
        document = CodeCopy.of(spec, self._code).to_json()

        with transaction(database):
            # A copy that has not trained any round is forgotten.
            (next_round,) = database.execute("SELECT coalesce(max(version), 0) + 1 FROM versions").fetchone()
            database.execute("DELETE FROM code_copies WHERE first_round >= ?", (next_round,))
            last = database.execute("SELECT document FROM code_copies ORDER BY first_round DESC LIMIT 1").fetchone()
            if last is None or last[0] != document:
                database.execute(
                    "INSERT INTO code_copies (first_round, document) VALUES (?, ?)", (next_round, document)
                )


def reduce_for_export(history: sqlite3.Connection) -> None:
    """Leave only the study's own files in a copy of the history. Raises sqlite3.Error and ValueError."""
    for first_round, copy in CodeHistory.read(history).copies.items():
        if (exported := for_export(copy)) != copy:
            update = "UPDATE code_copies SET document = ? WHERE first_round = ?"
            history.execute(update, (exported.to_json(), first_round))
