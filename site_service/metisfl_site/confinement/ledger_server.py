"""Keeps a confined learner's ledger outside its state directory, so that the learner can only append to it."""

import json
import shutil
import socket
import threading
from pathlib import Path

from metisfl.host.files import PRIVATE, regular_file, replacing
from metisfl.sites import ledger, record_files


def protect_ledger(state_dir: Path) -> None:
    """Move the ledger beside the state directory, and leave a link to it. No learner may run. Raises OSError."""
    inside = state_dir / ledger.FILE
    outside = ledger.protected_file(state_dir)
    if not outside.exists():
        # The file is copied, because the study may have another hard link to it.
        with replacing(outside, PRIVATE) as copy:
            if inside.exists():
                with regular_file(inside) as earlier:
                    shutil.copyfileobj(earlier, copy)
    inside.unlink(missing_ok=True)
    inside.symlink_to(Path("..", outside.name))


class LedgerServer:
    """Appends a confined learner's entries to its ledger. The client is `metisfl.sites.ledger.ServedLedgerFile`."""

    def __init__(self, file: Path) -> None:
        self._file = ledger.LedgerFile(file)
        self._lock = threading.Lock()

    def handle(self, connection: socket.socket, /) -> None:
        """Append one entry. This process sets its time and its digest."""
        _, kind, content = record_files.receive(connection)
        try:
            fields = json.loads(content)
            if not isinstance(fields, dict) or fields.keys() & {"time", "kind", "digest"}:
                raise ValueError("an entry must be an object without the fields time, kind and digest")
            with self._lock:
                self._file.append(kind, fields)
        except (OSError, ValueError, RecursionError) as error:
            record_files.send(connection, record_files.FAILED, content=str(error).encode(errors="replace"))
        else:
            record_files.send(connection, record_files.DONE)
