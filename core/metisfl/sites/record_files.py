"""Reads, writes and locks the files that record what was spent. Functions raise OSError.

A confined learner cannot open the folder of the records. It asks `metisfl_site.confinement.record_server` instead.
"""

import os
import socket
import struct
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from enum import StrEnum
from pathlib import Path

from metisfl.host import files, locks
from metisfl.host.durability import make_directory
from metisfl.variables import LearnerVariable

LOCK_SECONDS = 60.0

# The record server's answers.
DONE = "done"
MISSING = "missing"
FAILED = "failed"

_SIZES = struct.Struct("!BHI")
_MAX_BYTES = 1 << 30


class FileOperation(StrEnum):
    READ = "read"
    WRITE = "write"
    LOCK = "lock"


def read(path: Path) -> bytes:
    if not _is_on_record_server(path):
        return path.read_bytes()
    with _ask_record_server(FileOperation.READ, path) as content:
        return content


def write(path: Path, content: bytes) -> None:
    """Replace a file as a whole. Only one process may write it at a time."""
    if _is_on_record_server(path):
        with _ask_record_server(FileOperation.WRITE, path, content):
            return
    files.remove_left_overs(path)
    files.write_private(path, content)


def make_folder(path: Path) -> None:
    """Create a folder, unless the record server manages it. The server creates folders itself when it writes."""
    if not _is_on_record_server(path):
        make_directory(path)


@contextmanager
def locked(path: Path) -> Iterator[None]:
    """Hold the lock at `path` for the block. Raises TimeoutError if another holder keeps it for LOCK_SECONDS."""
    if _is_on_record_server(path):
        with _ask_record_server(FileOperation.LOCK, path):
            yield
    else:
        make_directory(path.parent)
        with path.open("ab") as lock:
            if not locks.try_lock(lock.fileno(), wait_seconds=LOCK_SECONDS):
                raise TimeoutError(f"another process has locked it for {LOCK_SECONDS:g} s")
            yield


def send(connection: socket.socket, word: str, name: str = "", content: bytes = b"") -> None:
    """Send one message to or from a record server: the sizes of its three parts, and then the parts."""
    parts = (word.encode(), os.fsencode(name), content)
    sizes = _SIZES.pack(*map(len, parts))
    connection.sendall(b"".join([sizes, *parts]))


def receive(connection: socket.socket) -> tuple[str, str, bytes]:
    """Receive one message, and return the arguments of the other side's `send`."""
    sizes = _SIZES.unpack(_receive_exactly(connection, _SIZES.size))
    word, name, content = (_receive_exactly(connection, size) for size in sizes)
    return word.decode(errors="replace"), os.fsdecode(name), content


def _receive_exactly(connection: socket.socket, size: int) -> bytes:
    if size > _MAX_BYTES:
        raise OSError(f"a file of a record must not be larger than {_MAX_BYTES >> 30} GiB")
    content = bytearray()
    while len(content) < size:
        missing_bytes = size - len(content)
        piece = connection.recv(min(missing_bytes, 1 << 20))
        if not piece:
            raise ConnectionError("the connection to the process that keeps the record has ended")
        content += piece
    return bytes(content)


def _is_on_record_server(path: Path) -> bool:
    """Whether a record server keeps this path, so that this process cannot open it."""
    return LearnerVariable.RECORD_KEEPER in os.environ and path.is_relative_to(os.environ[LearnerVariable.BUDGET_DIR])


@contextmanager
def _ask_record_server(request: FileOperation, path: Path, content: bytes = b"") -> Iterator[bytes]:
    """Send a request about `path` to the record server, and yield the content of its answer.

    The connection stays open until the block ends, and so does a lock that the request has taken.
    """
    with socket.socket(socket.AF_UNIX) as connection:
        connection.settimeout(2 * LOCK_SECONDS)
        connection.connect(os.environ[LearnerVariable.RECORD_KEEPER])
        send(connection, request, str(path.relative_to(os.environ[LearnerVariable.BUDGET_DIR])), content)
        answer, _, content = receive(connection)
        if answer == MISSING:
            raise FileNotFoundError(path)
        if answer != DONE:
            raise OSError(content.decode())
        try:
            yield content
        finally:
            # A process that was forked in the meantime would keep the connection open, and with it the lock.
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)
