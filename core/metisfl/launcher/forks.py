"""Asks a `fork_server` for a process, and follows that process."""

import os
import pickle
import signal
import socket
import struct
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from multiprocessing.connection import wait
from pathlib import Path
from typing import NamedTuple

START_SECONDS = 60.0
"""The time that the server gets to import the libraries. Processes that are started separately need as long."""

NUMBER = struct.Struct("q")
"""The form of the server's answers."""


class Request(NamedTuple):
    arguments: Sequence[str]
    """The words after `python -m`."""

    environment: Mapping[str, str]
    directory: Path
    group: int
    """The process group to join."""


class Fork:
    """A process that a server has forked. Its methods are those of `subprocess.Popen`."""

    def __init__(self, server: socket.socket, request: Request, stdin: int, output: int) -> None:
        """Raises OSError if the server has ended or does not answer."""
        self._status: int | None = None
        self._answers, for_server = socket.socketpair()
        try:
            with for_server:
                socket.send_fds(server, [pickle.dumps(request)], [for_server.fileno(), stdin, output, server.fileno()])
            if not wait([self._answers], START_SECONDS) or not (answer := self._answers.recv(NUMBER.size)):
                raise OSError("the fork server has ended, or does not answer")
        except BaseException:
            self._answers.close()
            raise
        self.pid: int = NUMBER.unpack(answer)[0]

    def poll(self) -> int | None:
        with suppress(subprocess.TimeoutExpired):
            self.wait(0)
        return self._status

    def wait(self, timeout: float | None = None) -> int:
        if self._status is None:
            if not wait([self._answers], timeout):
                raise subprocess.TimeoutExpired(str(self.pid), timeout or 0)
            if answer := self._answers.recv(NUMBER.size):
                self._status = int(NUMBER.unpack(answer)[0])
            else:  # The server has died, so nobody could tell when this process ends.
                self._signal(signal.SIGKILL)
                self._status = -signal.SIGKILL
            self._answers.close()
        return self._status

    def terminate(self) -> None:
        if self.poll() is None:
            self._signal(signal.SIGTERM)

    def kill(self) -> None:
        if self.poll() is None:
            self._signal(signal.SIGKILL)

    def _signal(self, number: int) -> None:
        with suppress(ProcessLookupError):
            os.kill(self.pid, number)
