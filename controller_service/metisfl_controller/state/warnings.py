"""The federation's list of warnings, and its table in the history."""

import sqlite3
from collections import Counter
from collections.abc import Iterable, Iterator

from metisfl.api import WarningDocument
from metisfl.api.warnings import WarningReason
from metisfl.display.formatting import printable
from metisfl.faults import Fault
from metisfl.logs import ContextLogger
from metisfl.wire.limits import MAX_WARNING_CHARACTERS

MAX_LEARNERS = 20
"""Number of learners that are named for one reason. One more entry stands for all others."""

MAX_CUSTOM_REASONS = 16
"""Limit for reasons that users' learners choose. It is separate, so that they cannot displace the built-in ones."""

_OWN_REASONS = frozenset([*WarningReason, *Fault])


class WarningList:
    """A bounded list with one entry for each reason and learner, oldest first. Use it on the event loop."""

    def __init__(self, log: ContextLogger) -> None:
        self._log = log
        self._entries: dict[tuple[str, str], WarningDocument] = {}
        self._per_reason: Counter[str] = Counter()
        self._changed = False
        self.has_new_entries = False
        """Whether entries were added since the last call of `unsaved`."""

    def __iter__(self) -> Iterator[WarningDocument]:
        return iter(list(self._entries.values()))

    def get(self, reason: str, learner: str) -> WarningDocument | None:
        return self._entries.get((reason, learner))

    def restore(self, stored: Iterable[WarningDocument]) -> None:
        """Begin with the entries of an earlier controller."""
        self._entries = {(entry.reason, entry.learner): entry for entry in stored}
        self._per_reason = Counter(reason for reason, _ in self._entries)

    def add(self, reason: str, message: str, *, learner: str = "", round: int = 0, rounds: int | None = None) -> None:
        """Record a warning, and log it if it is new.

        The entry counts the rounds in which the warning was given. Each `round` counts once, so repeating a call has no
        effect. A caller that counts the rounds itself passes their total as `rounds`.
        """
        # If the list has no room for a learner's new warning, a summary entry is recorded instead.
        if learner and (reason, learner) not in self._entries and (summary := self._overflow(reason)):
            reason, message = summary
            learner = ""
            round = rounds = 0

        previous = self.get(reason, learner)
        last_round = previous.last_round if previous else 0
        if rounds is None:
            rounds = previous.rounds if previous else 0
            if round > last_round:
                rounds += 1

        entry = self._entries[reason, learner] = WarningDocument(
            reason=str(reason),
            learner=learner,
            message=_one_line(message),
            rounds=rounds,
            last_round=max(round, last_round),
        )
        self._changed |= entry != previous
        if previous is None:
            self._per_reason[reason] += 1
            self.has_new_entries = True
            self._log.warning("%s", entry)

    def withdraw(self, reason: str, learner: str) -> None:
        """Remove a warning that is no longer true, if there is one."""
        if self._entries.pop((reason, learner), None) is not None:
            self._per_reason[reason] -= 1
            self._changed = True

    def unsaved(self) -> list[WarningDocument] | None:
        """Return all entries for the caller to store, or None if none has changed since the last call."""
        changed = self._changed
        self._changed = False
        self.has_new_entries = False
        return list(self) if changed else None

    def _overflow(self, reason: str) -> tuple[str, str] | None:
        """Return the reason and message of a summary entry if the list has no room for a new warning, or else None."""
        if self._per_reason[reason] >= MAX_LEARNERS:
            return reason, "this also applies to further learners, which are not listed"
        is_new_custom_reason = reason not in _OWN_REASONS and reason not in self._per_reason
        if is_new_custom_reason and len(self._per_reason.keys() - _OWN_REASONS) >= MAX_CUSTOM_REASONS:
            return WarningReason.TOO_MANY_WARNINGS, "learners have reported further warnings; see their logs"
        return None


def read_warnings(database: sqlite3.Connection) -> list[WarningDocument]:
    rows = database.execute("SELECT reason, learner, message, rounds, last_round FROM warnings ORDER BY rowid")
    return [WarningDocument(**dict(row)) for row in rows]


def write_warnings(database: sqlite3.Connection, warnings: Iterable[WarningDocument]) -> None:
    """Replace the stored list, in the caller's transaction."""
    database.execute("DELETE FROM warnings")
    database.executemany(
        "INSERT INTO warnings (reason, learner, message, rounds, last_round) VALUES (?, ?, ?, ?, ?)",
        [
            (warning.reason, warning.learner, warning.message, warning.rounds, warning.last_round)
            for warning in warnings
        ],
    )


def _one_line(text: str) -> str:
    """Return the text as one short line without control characters, because learners' text is shown on terminals. Long
    text keeps its end, where stack traces have the error."""
    text = " ".join(text.split())
    if len(text) > MAX_WARNING_CHARACTERS:
        half = (MAX_WARNING_CHARACTERS - 1) // 2
        text = f"{text[:half]}…{text[-half:]}"
    return printable(text)
