"""Serves the Unix sockets through which a confined learner reaches the process outside."""

import os
import socket
import struct
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress

from metisfl_site.confinement.kernel import parent_of

_MAX_CONNECTIONS = 32


def serve(listener: socket.socket, handle: Callable[[socket.socket], None]) -> None:
    """Handle each connection in a thread of its own, until this process ends. An OSError only ends its connection."""
    free_slots = threading.Semaphore(_MAX_CONNECTIONS)

    def run(connection: socket.socket) -> None:
        try:
            with connection, suppress(OSError):
                if _is_from_own_process(connection):
                    handle(connection)
        finally:
            free_slots.release()

    def accept() -> None:
        while free_slots.acquire() and listener.fileno() >= 0:
            try:
                connection, _ = listener.accept()
                threading.Thread(target=run, args=(connection,), daemon=True).start()
            except OSError:
                free_slots.release()
                time.sleep(0.1)

    threading.Thread(target=accept, daemon=True).start()


def _is_from_own_process(connection: socket.socket) -> bool:
    """Whether the peer of a Unix socket is this process or one of its descendants.

    Other studies can connect, too, if the machine has the confinement gap UnixSockets.
    """
    process = os.getpid()
    if sys.platform == "linux":
        process, _, _ = struct.unpack("iII", connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12))

    # Walk up the peer's ancestors, until this process is reached or there is no parent.
    while process not in (0, os.getpid()):
        process = parent_of(process)
    return process != 0
