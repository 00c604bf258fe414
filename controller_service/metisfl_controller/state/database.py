"""Connections to `history.sqlite`."""

import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from importlib.resources import files
from pathlib import Path
from typing import Literal

from metisfl.archive.manifest import HISTORY

Isolation = Literal["DEFERRED"] | None
"""The isolation level of a connection. With None, the caller starts transactions explicitly."""


def connect(directory: Path, isolation: Isolation, timeout: float, durable: bool = True) -> sqlite3.Connection:
    """A connection that can be used in any thread, and waits up to `timeout` seconds for locks. With `durable`,
    committed data survive a power failure. Raises sqlite3.Error."""
    database = sqlite3.connect(directory / HISTORY, timeout=timeout, isolation_level=isolation, check_same_thread=False)
    database.row_factory = sqlite3.Row
    try:
        database.execute("PRAGMA trusted_schema = OFF")
        # SQLite commits a transaction by removing its journal, and only EXTRA then syncs the directory. Otherwise, the
        # journal may reappear after a power failure, and undo the transaction.
        database.execute("PRAGMA journal_mode = DELETE")
        database.execute(f"PRAGMA synchronous = {'EXTRA' if durable else 'OFF'}")
    except sqlite3.Error:
        database.close()
        raise
    return database


@contextmanager
def transaction(database: sqlite3.Connection) -> Iterator[None]:
    """Execute all statements of the block, or none of them."""
    database.execute("BEGIN IMMEDIATE")
    with database:
        yield


def create_missing_tables(database: sqlite3.Connection) -> None:
    schema = files(__package__).joinpath("schema.sql").read_text()
    database.executescript(f"BEGIN IMMEDIATE; {schema} COMMIT;")


def temporary_copy(directory: Path) -> sqlite3.Connection:
    """Return a temporary copy of the history with all tables of this release, so that it can be read without changes.

    Raises sqlite3.Error.
    """
    copy = sqlite3.connect("")
    copy.row_factory = sqlite3.Row
    try:
        copy.execute("PRAGMA trusted_schema = OFF")
        with closing(sqlite3.connect(f"{(directory / HISTORY).absolute().as_uri()}?mode=ro", uri=True)) as original:
            original.backup(copy)
        create_missing_tables(copy)
    except sqlite3.Error:
        copy.close()
        raise
    return copy
