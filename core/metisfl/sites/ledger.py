"""The file in which a learner records what it was asked for and what it sent.

Each line is a JSON object with `time`, `kind` and `digest`. The digest is the SHA-256 of the previous line's digest and
the line's other fields, so that a changed or removed line is noticed.
"""

import hashlib
import json
import os
import socket
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from metisfl.host.durability import make_directory, sync
from metisfl.host.files import PRIVATE, regular_file
from metisfl.sites import record_files
from metisfl.variables import LearnerVariable

FILE = "ledger.jsonl"
"""The name of the ledger in the learner's state directory."""

type Entry = dict[str, Any]

_ANSWERS = ("update", "evaluation", "statistics", "sums")
_SERVER_SECONDS = 120


class LedgerError(ValueError):
    """The ledger has been changed or damaged. The message names the line."""


def protected_file(state_dir: Path) -> Path:
    """Return the path at which a site's service keeps the ledger of a confined study.

    It is beside the state directory, because the study can change everything inside of that.
    """
    return Path(f"{os.path.abspath(state_dir)}.{FILE}")  # noqa: PTH100 - links must not be followed


def file_of(state_dir: Path) -> Path:
    """The ledger of a state directory. It may not exist yet."""
    protected = protected_file(state_dir)
    return protected if protected.exists() else state_dir / FILE


def has_answered(state_dir: Path) -> bool:
    """Return whether the learner has sent anything computed from its rows. A damaged ledger counts as True."""
    file = file_of(state_dir)
    try:
        regular_file(file).close()
        for entry in read_ledger(file):
            kind = entry.get("kind")
            is_trained_model = kind == "model" and not entry.get("initial")
            if kind in _ANSWERS or is_trained_model:
                return True
    except (OSError, LedgerError) as error:
        return not isinstance(error, FileNotFoundError)
    return False


def read_ledger(path: Path) -> Iterator[Entry]:
    """The entries, oldest first. Raises LedgerError at the first one that does not match its digest, and OSError."""
    previous_digest = ""
    for number, line in enumerate(_complete_lines(path), 1):
        entry = _parsed(line)
        digest = entry.pop("digest", None)
        if digest != _digest(previous_digest, entry):
            raise LedgerError(f"{path}: line {number} is damaged or was changed, or lines before it were removed")
        previous_digest = digest
        yield entry


def first_digest(path: Path) -> str:
    """The digest of the first entry, which covers its time and so identifies the ledger. Empty if there is no entry.
    Raises OSError."""
    first_line = next(_complete_lines(path), b"")
    return str(_parsed(first_line).get("digest", ""))


class LedgerFile:
    """Appends to a ledger. Only one thread of one process may do so at a time."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._last_digest: str | None = None
        """The digest of the last line; None if the end of the file is not known."""

    def append(self, kind: str, fields: Mapping[str, Any]) -> None:
        """Append an entry, and return when it is on disk. Raises OSError."""
        previous = self._last_digest
        self._last_digest = None  # If the write fails, the end of the file is not known.
        if previous is None:
            previous = self._prepare_file()

        entry = {"time": datetime.now(UTC).isoformat(timespec="milliseconds"), "kind": kind, **fields}
        digest = _digest(previous, entry)
        with self.path.open("ab") as file:
            file.write(json.dumps(entry | {"digest": digest}).encode() + b"\n")
            file.flush()
            os.fsync(file.fileno())
        self._last_digest = digest

    def _prepare_file(self) -> str:
        """Prepare the file for appending, and return the digest of its last entry, or "" if it has none.

        A missing file is created. An unfinished last line is removed, because its message was never sent.
        """
        make_directory(self.path.parent)
        self.path.touch(PRIVATE)
        sync(self.path.parent)
        complete_bytes = 0
        last_line = b""
        for last_line in _complete_lines(self.path):
            complete_bytes += len(last_line)
        os.truncate(self.path, complete_bytes)
        return str(_parsed(last_line).get("digest", ""))


class ServedLedgerFile(LedgerFile):
    """Appends through `metisfl_site.confinement.ledger_server`, for a learner that can only read the file."""

    def append(self, kind: str, fields: Mapping[str, Any]) -> None:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(_SERVER_SECONDS)
            connection.connect(os.environ[LearnerVariable.LEDGER_KEEPER])
            record_files.send(connection, record_files.FileOperation.WRITE, kind, json.dumps(dict(fields)).encode())
            answer, _, problem = record_files.receive(connection)
        if answer != record_files.DONE:
            raise OSError(problem.decode())


def open_ledger(state_dir: Path) -> LedgerFile:
    """The ledger to which this learner appends."""
    if LearnerVariable.LEDGER_KEEPER in os.environ:
        return ServedLedgerFile(file_of(state_dir))
    return LedgerFile(file_of(state_dir))


def _complete_lines(path: Path) -> Iterator[bytes]:
    with path.open("rb") as file:
        yield from (line for line in file if line.endswith(b"\n"))


def _parsed(line: bytes) -> Entry:
    """The entry in a line; empty if the line is not a JSON object."""
    try:
        entry = json.loads(line)
    except ValueError, RecursionError:
        return {}
    return entry if isinstance(entry, dict) else {}


def _digest(previous: str, entry: Mapping[str, Any]) -> str:
    """Return the digest of an entry, which also covers `previous`, the digest of the entry before it."""
    return hashlib.sha256(f"{previous}{json.dumps(entry, sort_keys=True)}".encode()).hexdigest()
