"""The sizes of their data that learners and evaluators have reported, and their table in the history."""

import sqlite3
from collections.abc import Mapping
from typing import Any, NamedTuple

from metisfl.proto.v1 import controller_pb2 as pb

_MAX_ROWS = 2**40
"""More rows than a learner can have. Sums of smaller counts still fit the integers of SQLite and Kubernetes."""


class ReportedSize(NamedTuple):
    """A learner's examples and the size of all its data, named as in `LearnerDocument`."""

    train_examples: int
    test_examples: int
    usable_rows: int | None
    partitions: int | None
    rows_without_target: int | None = None

    @classmethod
    def of(cls, ready: pb.Ready) -> ReportedSize | None:
        """Return None if the numbers of examples cannot be true. A number of rows that cannot be true is left out."""
        examples = ready.train_examples + ready.test_examples
        if examples > _MAX_ROWS:
            return None
        usable_rows = ready.usable_rows if examples <= ready.usable_rows <= _MAX_ROWS else 0
        dropped = ready.rows_without_target if usable_rows and ready.rows_without_target <= _MAX_ROWS else 0
        return cls(
            ready.train_examples, ready.test_examples, usable_rows or None, ready.partitions or None, dropped or None
        )


class DataSizes:
    """The last size that each learner has reported. Use it on the event loop."""

    def __init__(self, stored: Mapping[str, ReportedSize] | None = None) -> None:
        self.known: dict[str, ReportedSize] = dict(stored or {})
        self._changed: set[str] = set()

    @property
    def have_changed(self) -> bool:
        return bool(self._changed)

    def put(self, learner: str, size: ReportedSize) -> None:
        if size != self.known.get(learner):
            self.known[learner] = size
            self._changed.add(learner)

    def unsaved(self) -> dict[str, ReportedSize]:
        """Return the sizes that have changed since the last call. The caller has to store them."""
        changed = {name: self.known[name] for name in self._changed}
        self._changed.clear()
        return changed

    def fields(self, learner: str) -> dict[str, Any]:
        """Return the learner's counts as fields of its document; empty if it has reported no size."""
        size = self.known.get(learner)
        fields = {} if size is None else size._asdict()
        # A simulated client reports 0 examples when it joins, because it loads its data only for its first task.
        return {name: count for name, count in fields.items() if count or not name.endswith("_examples")}


def read_data_sizes(database: sqlite3.Connection) -> dict[str, ReportedSize]:
    rows = database.execute(
        "SELECT learner, train_examples, test_examples, usable_rows, partitions, rows_without_target "
        "FROM data_sizes LEFT JOIN dropped_rows USING (learner)"
    )
    return {learner: ReportedSize(*counts) for learner, *counts in rows}


def write_data_sizes(database: sqlite3.Connection, sizes: Mapping[str, ReportedSize]) -> None:
    """Store the sizes of these learners, in the caller's transaction."""
    database.executemany(
        "INSERT OR REPLACE INTO data_sizes (learner, train_examples, test_examples, usable_rows, partitions) "
        "VALUES (?, ?, ?, ?, ?)",
        [(learner, *size[:4]) for learner, size in sizes.items()],
    )
    database.executemany(
        "INSERT OR REPLACE INTO dropped_rows (learner, rows_without_target) VALUES (?, ?)",
        [(learner, size.rows_without_target) for learner, size in sizes.items()],
    )
