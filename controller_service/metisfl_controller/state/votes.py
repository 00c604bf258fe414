"""The table of the history with the votes on the best version."""

import sqlite3

from metisfl.local_baseline import Criterion
from metisfl_controller.rounds.values.votes import Vote


def write_vote(database: sqlite3.Connection, vote: Vote) -> None:
    database.execute(
        "INSERT OR REPLACE INTO votes (version, rival, metric, maximise, voters, better, worse) "
        "VALUES (?, ?, ?, ?, ?, ?, ?)",
        (vote.version, vote.rival, *vote.criterion, vote.voters, vote.better, vote.worse),
    )


def read_votes(database: sqlite3.Connection) -> list[Vote]:
    """Return all votes, in the order of their versions."""
    rows = database.execute(
        "SELECT version, rival, metric, maximise, voters, better, worse FROM votes ORDER BY version"
    )
    return [
        Vote(version, rival, Criterion(metric, bool(maximise)), *counts)
        for version, rival, metric, maximise, *counts in rows
    ]
