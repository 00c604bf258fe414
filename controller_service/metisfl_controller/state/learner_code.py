"""The digests of the code with which learners have joined, and their table in the history."""

import sqlite3
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple


class LearnerCode(NamedTuple):
    """The digest of a learner's code, which applies from `first_round` until the learner's next entry begins."""

    learner: str
    first_round: int
    sha256: str


class CodeRecord:
    """Records with which code each learner has joined, oldest entry first. Use it on the event loop."""

    def __init__(self, stored: Iterable[LearnerCode] = ()) -> None:
        self._entries: defaultdict[str, list[LearnerCode]] = defaultdict(list)
        self._learners_by_digest: defaultdict[str, set[str]] = defaultdict(set)
        """The learners whose latest entry has a digest, by that digest."""
        for entry in stored:
            self.add(entry, replace=False)
        self.changed = False
        """Whether there are entries to store."""

    def __iter__(self) -> Iterator[LearnerCode]:
        return (entry for entries in self._entries.values() for entry in entries)

    def unsaved(self) -> list[LearnerCode] | None:
        """Return all entries for the caller to store, or None if none has changed since the last call."""
        changed = self.changed
        self.changed = False
        return list(self) if changed else None

    def of(self, learner: str) -> list[LearnerCode]:
        return self._entries.get(learner, [])

    def latest(self, learner: str) -> str:
        """The learner's digest; empty if it is not known."""
        entries = self.of(learner)
        return entries[-1].sha256 if entries else ""

    def in_round(self, learner: str, number: int) -> str:
        """The digest that the learner had in a round; empty if it is not known."""
        return next((entry.sha256 for entry in reversed(self.of(learner)) if entry.first_round <= number), "")

    def add(self, entry: LearnerCode, *, replace: bool) -> None:
        """Add an entry. With `replace`, the learner's earlier entries are forgotten."""
        if previous_sha256 := self.latest(entry.learner):
            self._learners_by_digest[previous_sha256].remove(entry.learner)
            if not self._learners_by_digest[previous_sha256]:
                del self._learners_by_digest[previous_sha256]
        self._learners_by_digest[entry.sha256].add(entry.learner)

        earlier = [] if replace else self.of(entry.learner)
        self._entries[entry.learner] = [*earlier, entry]
        self.changed = True

    @property
    def digests(self) -> Collection[str]:
        """The different digests in the learners' latest entries."""
        return self._learners_by_digest.keys()

    def latest_of_all(self) -> dict[str, str]:
        """Each learner's digest, by its id."""
        return {learner: entries[-1].sha256 for learner, entries in self._entries.items()}


def read_learner_code(database: sqlite3.Connection) -> list[LearnerCode]:
    rows = database.execute("SELECT learner, first_round, sha256 FROM learner_code ORDER BY rowid")
    return [LearnerCode(*row) for row in rows]


def write_learner_code(database: sqlite3.Connection, entries: Iterable[LearnerCode]) -> None:
    """Replace the stored entries, in the caller's transaction."""
    database.execute("DELETE FROM learner_code")
    database.executemany("INSERT INTO learner_code (learner, first_round, sha256) VALUES (?, ?, ?)", entries)
