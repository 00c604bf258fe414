"""The table with copies of the learners' code and parameters: see `metisfl.user_code.kept_code`."""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence
from pathlib import Path

from metisfl.project.copying import copy_code
from metisfl.spec import FederationSpec
from metisfl.user_code.kept_code import CodeCopy, CodeFiles
from metisfl_controller.state.database import transaction


class CodeCopies:
    """Records which code and parameters the coming rounds use. `folders` has the learners' code."""

    def __init__(self, database: sqlite3.Connection, folders: Sequence[Path]) -> None:
        self._database = database
        self._folders = folders
        self._code: CodeFiles | None = None
        self.notes: Sequence[str] = ()
        """What the user should know about the first copy."""

    def record(self, spec: FederationSpec) -> None:
        """Keep a copy for the rounds to come, unless the run has ended or nothing has changed."""
        database = self._database
        if database.execute("SELECT 1 FROM federation WHERE state = ''").fetchone() is None:
            return
        document = CodeCopy.of(spec, self._code_for(spec)).to_json()

        with transaction(database):
            # A copy that has not trained any round is forgotten.
            (next_round,) = database.execute("SELECT coalesce(max(version), 0) + 1 FROM versions").fetchone()
            database.execute("DELETE FROM code_copies WHERE first_round >= ?", (next_round,))
            last = database.execute("SELECT document FROM code_copies ORDER BY first_round DESC LIMIT 1").fetchone()
            if last is None or last[0] != document:
                database.execute(
                    "INSERT INTO code_copies (first_round, document) VALUES (?, ?)", (next_round, document)
                )

    def _code_for(self, spec: FederationSpec) -> CodeFiles:
        """Return the files for a spec. Changed parameters can name further ones. Each file stays as it was first read,
        because learners that run do not notice later edits either."""
        copied = copy_code(spec, self._folders)
        if self._code is None:
            self._code = copied.code
            self.notes = copied.notes
        elif self._code.files:
            files = copied.code.files | self._code.files
            settings = copied.code.settings | self._code.settings
            self._code = self._code.model_copy(update={"files": files, "settings": settings})
        return self._code
