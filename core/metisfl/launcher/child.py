"""What a process needs that a `Launcher` has started."""

import gc
import io
import os
import signal
import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from multiprocessing.connection import Connection
from typing import NoReturn

from metisfl.host.garbage import may_have_open_file
from metisfl.launcher.forks import Request
from metisfl.launcher.interrupts import Interrupted

fork_server: socket.socket | None = None
"""The socket of the server from which this process was forked. Its own children can be forked from there too."""

request: Request | None = None
"""The request for which that server has forked this process."""


def start_anew() -> NoReturn:
    """Replace this fork by the new interpreter that it stands for, which keeps its process id and its log."""
    assert request is not None
    os.chdir(request.directory)
    os.execve(sys.executable, [sys.executable, "-P", "-m", *request.arguments], request.environment)


def connection_to_parent() -> Connection:
    """Return the child's end of `Launcher.connect`. Call this before any code of the user.

    It arrives as standard input, which is empty from now on.
    """
    connection = Connection(os.dup(0))
    null_input = os.open(os.devnull, os.O_RDONLY)
    os.dup2(null_input, 0)
    os.close(null_input)
    return connection


@contextmanager
def until_stopped(connection: Connection | None = None) -> Iterator[None]:
    """End the block quietly on SIGTERM, or when the connection to the parent ends.

    Both often happen together, so SIGTERM is ignored afterwards, while this process cleans up and completes its files.
    The block may catch the signal's exception. SIGTERM therefore ends the `connection`, so that the parent never takes
    that exception for an error of the user's code.
    """

    def stop(*_: object) -> None:
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        if connection is not None and not connection.closed:
            with suppress(OSError), socket.socket(fileno=os.dup(connection.fileno())) as same:
                same.shutdown(socket.SHUT_RDWR)
        if may_have_open_file():
            _flush_files()
        raise Interrupted("SIGTERM")

    # A pool of the user's code ends its workers with SIGTERM.
    os.register_at_fork(after_in_child=lambda: signal.signal(signal.SIGTERM, signal.SIG_DFL))
    with suppress(EOFError, ConnectionError, Interrupted):
        signal.signal(signal.SIGTERM, stop)
        try:
            yield
        finally:
            signal.signal(signal.SIGTERM, signal.SIG_IGN)


def wait_for_turn() -> None:
    """Keep this process's threads from taking another's core as soon as they wake, as many children often would."""
    with suppress(OSError):
        if sys.platform == "linux" and os.sched_getscheduler(0) == os.SCHED_OTHER:
            os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))


def end(status: int = 0) -> NoReturn:
    """Exit normally, which waits for threads and runs the exit functions.

    Freeing a framework's objects afterwards takes seconds. That is only done if a file is open, which may be incomplete
    until its object is freed.
    """

    def skip_freeing(*_: object) -> None:
        if sys.is_finalizing() and not may_have_open_file():
            for stream in (sys.stdout, sys.stderr):
                with suppress(OSError, ValueError):
                    stream.flush()
            os._exit(status)

    if may_have_open_file():
        _flush_files()
    else:
        # The interpreter begins to free objects with a collection. If it did not, the exit would only take longer.
        gc.callbacks.append(skip_freeing)
    sys.exit(status)


def _flush_files() -> None:
    """Write the buffers of all files. In a cycle of references, Python may close a file before its buffer."""
    gc.unfreeze()
    for each in gc.get_objects():
        if type(each) in (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom):
            with suppress(OSError, ValueError, RuntimeError):  # It is closed, or a signal has interrupted a write.
                each.flush()
