"""Stores issued certificates, the audit trail and the last start in `history.sqlite`.

Uses a separate connection, so that certificates do not wait while a large model is written to disk. All methods block,
and raise StateError if the disk fails.
"""

import sqlite3
import threading
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import asdict, fields
from importlib.resources import files
from pathlib import Path

from metisfl.host.disks import disk_errors
from metisfl_controller.security.audit import AuditEntry
from metisfl_controller.security.issued import Issued
from metisfl_controller.security.starts import Start
from metisfl_controller.state.database import connect
from metisfl_controller.state.records import StateError

KEEP_AUDIT_ENTRIES = 10_000

_COLUMNS = [field.name for field in fields(Issued)]
# Some of the names are SQL keywords.
_QUOTED = ", ".join(f'"{name}"' for name in _COLUMNS)
_INSERT = f"INSERT OR REPLACE INTO certificates ({_QUOTED}) VALUES ({', '.join(f':{name}' for name in _COLUMNS)})"


class SecurityStore:
    """The tables of certificates and audit entries. Open it after this process has locked the state directory
    (`Store`). Raises StateError."""

    def __init__(self, directory: Path) -> None:
        self._lock = threading.Lock()
        self._directory = directory
        try:
            with ExitStack() as undo:
                self._database = connect(directory, isolation="DEFERRED", timeout=20)
                undo.callback(self._database.close)
                self._database.executescript(files(__package__).joinpath("store.sql").read_text())
                undo.pop_all()
        except sqlite3.Error as error:
            raise StateError(f"cannot use {directory / 'history.sqlite'}: {error}") from error

    def close(self) -> None:
        with self._lock:
            self._database.close()

    @contextmanager
    def _transaction(self) -> Iterator[sqlite3.Connection]:
        try:
            with disk_errors(self._directory, StateError), self._lock, self._database:
                yield self._database
        except sqlite3.Error as error:
            raise StateError(f"cannot use {self._directory / 'history.sqlite'}: {error}") from error

    def certificates(self, now: float) -> list[Issued]:
        """The certificates that have not expired, and each learner's newest one. Deletes the others."""
        with self._transaction() as database:
            database.execute(
                'DELETE FROM certificates WHERE expires_at <= ? AND ("group", ordinal, issued_at) NOT IN '
                '(SELECT "group", ordinal, max(issued_at) FROM certificates GROUP BY "group", ordinal)',
                (now,),
            )
            return [Issued(**dict(row)) for row in database.execute("SELECT * FROM certificates")]

    def keep(self, issued: Iterable[Issued]) -> None:
        """Store the current state of these certificates. It is durable when this returns."""
        with self._transaction() as database:
            database.executemany(_INSERT, [asdict(entry) for entry in issued])

    def last_start(self, uid: str) -> Start | None:
        """The last recorded start, unless it is that of another federation, which has its own certificates."""
        with self._transaction() as database:
            row = database.execute(
                "SELECT uid, birth_time, restore_id, awaited_code FROM last_start WHERE uid = ?", (uid,)
            ).fetchone()
            return None if row is None else Start(*row)

    def record_start(self, start: Start) -> None:
        with self._transaction() as database:
            database.execute(
                "INSERT OR REPLACE INTO last_start VALUES (1, :uid, :birth_time, :restore_id, :awaited_code)",
                asdict(start),
            )

    def record(self, entries: Iterable[AuditEntry]) -> None:
        """Add entries to the audit trail. Only the latest entries are kept."""
        with self._transaction() as database:
            database.executemany(
                "INSERT INTO audit (at, action, learner, peer, detail) VALUES (:at, :action, :learner, :peer, :detail)",
                [asdict(entry) for entry in entries],
            )
            database.execute("DELETE FROM audit WHERE id <= (SELECT max(id) FROM audit) - ?", (KEEP_AUDIT_ENTRIES,))

    def audit(self, limit: int) -> list[AuditEntry]:
        """The newest entries, newest first."""
        with self._transaction() as database:
            rows = database.execute(
                "SELECT at, action, learner, peer, detail FROM audit ORDER BY id DESC LIMIT ?", (limit,)
            )
            return [AuditEntry(**dict(row)) for row in rows]
