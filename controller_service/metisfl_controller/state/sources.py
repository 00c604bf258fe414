"""Records which code the learners ran in which rounds. The operator replaces all pods, the controller's too, when the
code changes, so each round has one revision of it."""

import sqlite3
from typing import NamedTuple


class CodeRevision(NamedTuple):
    """A revision of the learners' code. `sha256` is empty if the code is unknown, for example because it is part of an
    image."""

    first_round: int
    sha256: str


def read_sources(database: sqlite3.Connection) -> list[CodeRevision]:
    """Return the revisions of the code, oldest first. Each applies until the next one begins."""
    rows = database.execute("SELECT first_round, sha256 FROM sources ORDER BY first_round")
    return [CodeRevision(*row) for row in rows]


def record_source(database: sqlite3.Connection, sha256: str) -> bool:
    """Record the code of the rounds to come, in the caller's transaction. Returns whether it has changed since the last
    start."""
    recorded = read_sources(database)
    last_recorded_sha256 = recorded[-1].sha256 if recorded else ""
    if sha256 == last_recorded_sha256:
        return False

    # Code that was recorded but has not trained any round is forgotten.
    (next_round,) = database.execute("SELECT coalesce(max(version), 0) + 1 FROM versions").fetchone()
    database.execute("DELETE FROM sources WHERE first_round >= ?", (next_round,))
    used_digests = [source.sha256 for source in recorded if source.first_round < next_round]
    last_used_sha256 = used_digests[-1] if used_digests else ""
    if sha256 != last_used_sha256:
        database.execute("INSERT INTO sources (first_round, sha256) VALUES (?, ?)", (next_round, sha256))
    return True
