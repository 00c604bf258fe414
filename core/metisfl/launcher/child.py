"""What a process needs that a `Launcher` has started."""

from __future__ import annotations

import atexit
import gc
import os
import socket
import sys
import threading
from contextlib import suppress
from multiprocessing.connection import Connection
from typing import NoReturn

from metisfl.host.garbage import may_have_open_file

fork_server: socket.socket | None = None
"""The socket of the server from which this process was forked. Its own children can be forked from there too."""


def connection_to_parent() -> Connection:
    """Return the child's end of `Launcher.connect`. Call this before any code of the user.

    It arrives as standard input, which is empty from now on.
    """
    connection = Connection(os.dup(0))
    null_input = os.open(os.devnull, os.O_RDONLY)
    os.dup2(null_input, 0)
    os.close(null_input)
    return connection


def end(status: int = 0) -> NoReturn:
    """Wait for threads, run the exit functions, and exit.

    Freeing a framework's objects takes up to a second. That is only done if a file is open, which may be incomplete
    until its object is freed.
    """
    if may_have_open_file():
        gc.unfreeze()
        sys.exit(status)
    threading._shutdown()  # type: ignore[attr-defined]
    atexit._run_exitfuncs()
    for stream in (sys.stdout, sys.stderr):
        with suppress(OSError, ValueError):
            stream.flush()
    os._exit(status)
