"""Receives files from one connection, and writes them to the volume of its pod.

The pod gets this file's text as its command, so that it works with the image of any release. The file may therefore
only import the standard library, and must not contain a dollar sign, which Kubernetes would expand.

The receiver listens on the loopback address, so reaching it takes the permission to forward ports. A request is a
line of JSON with the name of a method of `Volume` and its arguments, followed by the number of bytes that it announces.
The response is a line of JSON with `result` or `error`. Files are collected in a staging folder, and only `commit`
moves them to their places. When the connection ends, the receiver removes that folder, and exits.
"""

from __future__ import annotations

import ctypes
import hashlib
import json
import os
import shutil
import signal
import socket
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any, BinaryIO

STAGING = ".metisfl-put"
SILENCE_SECONDS = 120
"""How long the receiver waits for the connection, and then for more data."""

Piece = tuple[str, int, int, str]
"""A part of a file: the file's path, the offset, the length and the SHA-256 of the part."""


class Volume:
    """The operations that the sender can request. Paths are relative to `root`. All methods raise OSError."""

    def __init__(self, root: Path, staging: str = STAGING) -> None:
        self._root = root
        self._staging = root / staging

    def free_bytes(self) -> int | None:
        """Return the free space, or None if the file system does not report its size."""
        usage = shutil.disk_usage(self._root)
        return usage.free if usage.total else None

    def names(self) -> list[str]:
        """Return the names of the files and folders at the root."""
        return [path.name for path in self._root.iterdir()]

    def sizes(self, paths: list[str]) -> list[int | None]:
        """Return the size of each file, or None if it does not exist."""
        return [_size(self._root / path) for path in paths]

    def differing(self, pieces: list[Piece]) -> list[str]:
        """Return the paths of the pieces whose content on the volume is different."""
        return [path for path, *part, sha256 in pieces if _sha256(self._root / path, *part) != sha256]

    def write(self, pieces: list[Piece], content: bytes) -> None:
        """Append each piece to its staged file, and verify it by reading it back. `content` holds all pieces."""
        start = 0
        for path, offset, length, sha256 in pieces:
            staged = self._staging / path
            staged.parent.mkdir(parents=True, exist_ok=True)
            with staged.open("ab") as file:
                file.write(content[start : start + length])
            if _sha256(staged, offset, length) != sha256:
                raise OSError(f"{path} arrived with a wrong checksum")
            start += length

    def commit(self, empty_folders: list[str]) -> None:
        """Move the staged files to their places, and make them durable."""
        for folder in ("", *empty_folders):
            (self._staging / folder).mkdir(parents=True, exist_ok=True)
        moves = _moves(self._staging, self._root)
        _sync(self._root)
        for staged, target in moves:
            staged.replace(target)
        _sync(self._root)

    def discard(self) -> None:
        """Remove the staged files."""
        with suppress(FileNotFoundError):
            shutil.rmtree(self._staging)


def serve(connection: socket.socket, volume: Volume) -> None:
    """Answer requests until the connection ends. Raises OSError if it breaks or is silent."""
    connection.settimeout(SILENCE_SECONDS)
    try:
        with connection.makefile("rb") as requests:
            while request := _next_request(requests):
                connection.sendall(json.dumps(_response(volume, *request)).encode() + b"\n")
    finally:
        volume.discard()


def _next_request(requests: BinaryIO) -> tuple[str, list[Any]] | None:
    """Return the method and the arguments of the next request, or None if the connection ends before it is complete."""
    line = requests.readline()
    if not line.endswith(b"\n"):
        return None
    request = json.loads(line)
    if request["bytes"] is None:
        return request["method"], request["arguments"]
    content = requests.read(request["bytes"])
    if len(content) < request["bytes"]:
        return None
    return request["method"], [*request["arguments"], content]


def _response(volume: Volume, method: str, arguments: list[Any]) -> dict[str, Any]:
    try:
        return {"result": getattr(volume, method)(*arguments)}
    except OSError as error:
        return {"error": str(error), "errno": error.errno}


def _size(file: Path) -> int | None:
    if file.is_dir():
        raise OSError(f"{file} is a folder, which a file cannot replace")
    try:
        return file.stat().st_size
    except FileNotFoundError:
        return None


def _sha256(path: Path, offset: int, length: int) -> str:
    with path.open("rb") as file:
        file.seek(offset)
        return hashlib.sha256(file.read(length)).hexdigest()


def _moves(staged: Path, target: Path) -> list[tuple[Path, Path]]:
    """Return the renames that merge `staged` into `target`. A new folder is renamed as a whole, so it appears at once.

    Raises OSError if a rename is not allowed, before any file has been replaced.
    """
    if staged.is_dir() and target.is_dir():
        return [move for child in staged.iterdir() for move in _moves(child, target / child.name)]
    if staged.is_dir() and os.path.lexists(target):
        raise OSError(f"{target} is a file, which a folder cannot replace")
    if not os.access(target.parent, os.W_OK):
        raise OSError(f"user {os.getuid()} may not write to the folder {target.parent}")
    return [(staged, target)]


def _sync(folder: Path) -> None:
    """Write the folder's file system to disk. For many small files, this is much faster than an fsync of each."""
    descriptor = os.open(folder, os.O_RDONLY)
    try:
        if ctypes.CDLL(None, use_errno=True).syncfs(descriptor) != 0:
            raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    finally:
        os.close(descriptor)


def main(folder: str, port: str, staging: str) -> None:
    # A learner group may run as another user, so everybody who can mount the volume may read the files.
    os.umask(0o002)
    os.chdir(folder)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    with socket.create_server(("127.0.0.1", int(port))) as server:
        server.settimeout(SILENCE_SECONDS)
        connection, _ = server.accept()

    def end_connection(*_: object) -> None:
        with suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)

    # An exception from the handler could interrupt a commit, or the removal of the staged files.
    signal.signal(signal.SIGTERM, end_connection)
    with connection:
        serve(connection, Volume(Path(), staging))


if __name__ == "__main__":
    main(*sys.argv[1:])
