"""What learners have announced and whether they are there, and the table of that in the history."""

import json
import sqlite3
import time
from collections.abc import Iterable, Mapping
from typing import NamedTuple


class Member(NamedTuple):
    """A learner that trains, as it was last seen before the end of the run."""

    examples: int = 0
    """The number of training examples that it has announced; 0 if it has not."""

    is_aggregator: bool = False
    is_away: bool = False
    has_left: bool = False
    """Whether its site has ended its participation for good, or has declined the study."""

    has_declined: bool = False
    away_since: float = 0.0
    """In seconds since the epoch; 0 while it is not away."""


_DECLINED = 2
"""The value in the column has_left for a site that has declined."""


class Members:
    """The members by name, and which of them have changed since they were stored. Use it on the event loop."""

    def __init__(self, stored: Mapping[str, Member] | None = None) -> None:
        self.known: dict[str, Member] = dict(stored or {})
        self._changed: set[str] = set()

    @property
    def have_changed(self) -> bool:
        return bool(self._changed)

    @property
    def departed(self) -> frozenset[str]:
        """The members that have left for good, or have declined."""
        return frozenset(name for name, member in self.known.items() if member.has_left)

    def get(self, name: str) -> Member:
        return self.known.get(name, Member())

    def put(self, name: str, member: Member) -> None:
        if member.is_away and not member.away_since:
            member = member._replace(away_since=time.time())
        if self.known.get(name) != member:
            self.known[name] = member
            self._changed.add(name)

    def mark_away(self, names: Iterable[str]) -> None:
        for name in names:
            self.put(name, self.get(name)._replace(is_away=True))

    def unsaved(self) -> dict[str, Member]:
        """Return the members that have changed since the last call. The caller has to store them."""
        changed = {name: self.known[name] for name in self._changed}
        self._changed.clear()
        return changed


def read_members(database: sqlite3.Connection) -> dict[str, Member]:
    rows = database.execute("SELECT learner, examples, is_aggregator, is_away, has_left FROM members")
    return {
        name: Member(examples, bool(is_aggregator), bool(is_away), bool(has_left), has_declined=has_left == _DECLINED)
        for name, examples, is_aggregator, is_away, has_left in rows
    }


def with_absences(database: sqlite3.Connection, members: Mapping[str, Member]) -> dict[str, Member]:
    """Add `away_since`, whose table the history of an earlier release lacks until a controller has opened it."""
    since = dict(database.execute("SELECT learner, since FROM absences"))
    return {name: each._replace(away_since=since.get(name, 0.0) * each.is_away) for name, each in members.items()}


def keep_first_groups(database: sqlite3.Connection, names: Iterable[str]) -> frozenset[str]:
    """Record the federation's groups, unless it has begun to train with others. Return the recorded ones."""
    has_begun = database.execute("SELECT 1 FROM versions").fetchone() is not None
    action = "IGNORE" if has_begun else "REPLACE"
    database.execute(f"INSERT OR {action} INTO first_groups SELECT uid, ? FROM federation", (json.dumps(list(names)),))
    (recorded,) = database.execute("SELECT names FROM first_groups JOIN federation USING (uid)").fetchone()
    return frozenset(json.loads(recorded))


def write_members(database: sqlite3.Connection, members: Mapping[str, Member]) -> None:
    """Add or replace these members, in the caller's transaction."""
    absences = [(name, member.away_since) for name, member in members.items()]
    database.executemany("INSERT OR REPLACE INTO absences (learner, since) VALUES (?, ?)", absences)
    database.executemany(
        "INSERT OR REPLACE INTO members (learner, examples, is_aggregator, is_away, has_left) VALUES (?, ?, ?, ?, ?)",
        [
            (
                name,
                member.examples,
                member.is_aggregator,
                member.is_away,
                _DECLINED if member.has_declined else member.has_left,
            )
            for name, member in members.items()
        ],
    )
