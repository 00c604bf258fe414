"""Forks learners from one process that has already imported their libraries (`metisfl_learner.fork_server`)."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Mapping
from multiprocessing.connection import wait
from pathlib import Path

START_SECONDS = 60.0
"""Time limit for the server to import the libraries. Learners that are started separately need as long."""

_WITHOUT_THREADS = {
    # Each learner sets the number again for itself.
    "OPENBLAS_NUM_THREADS": "1",
    # pandas imports PyArrow, and NumExpr if that is installed.
    "JE_ARROW_MALLOC_CONF": "background_thread:false",
    "NUMEXPR_NUM_THREADS": "1",
}
"""These libraries would start threads when they are loaded, and a process with threads must not fork."""


class ForkError(Exception):
    """The server cannot start learners. They have to be started as separate processes."""


class ForkServer:
    """The server process, in the run's process group. It starts importing immediately."""

    def __init__(self, environment: Mapping[str, str], group: int, wanted: Mapping[str, object]) -> None:
        """Start the server. Raises OSError.

        `environment` has the variables that all learners have in common. `wanted` is the server's request.
        """
        # -P: the user's current folder must not shadow modules.
        command = [sys.executable, "-P", "-m", "metisfl_learner.fork_server", json.dumps(wanted)]
        self._process = subprocess.Popen(
            command,
            env={**environment, **_WITHOUT_THREADS},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            process_group=group,
        )
        self._unread = b""
        self._started: list[int] = []
        self._ended: dict[int, int] = {}

    def start(self, environment: Mapping[str, str], log: Path) -> int:
        """Fork a learner and return its process id. Raises ForkError."""
        request = json.dumps({"environment": dict(environment), "log": str(log.absolute())}).encode() + b"\n"
        deadline = time.monotonic() + START_SECONDS
        try:
            assert self._process.stdin is not None
            self._process.stdin.write(request)
            self._process.stdin.flush()
            while not self._started:
                if not self._read(deadline - time.monotonic()):
                    raise ForkError("the fork server has ended, or does not answer")
        except (OSError, ForkError) as error:
            # Stop the server, so that it cannot still handle this request.
            self._process.kill()
            raise ForkError(f"no process was forked: {error}") from error
        return self._started.pop()

    @property
    def works(self) -> bool:
        return self._process.poll() is None

    def exit_code(self, pid: int) -> int | None:
        """Return a learner's exit code. It is None while the process runs, and negative if a signal ended it."""
        while self._read(0.0):
            pass
        if pid not in self._ended and self._process.poll() is not None and not _is_running(pid):
            # Its exit code is no longer known.
            return -signal.SIGKILL
        return self._ended.get(pid)

    def close(self) -> None:
        """End the server. The learners that it has started keep running."""
        self._process.kill()
        # Closes its pipes, too.
        self._process.communicate()

    def _read(self, seconds: float) -> bool:
        """Read responses that arrive in time. Returns False if there are none."""
        assert self._process.stdout is not None
        output = self._process.stdout.fileno()
        # Unlike select(), this also works in an application that has more than 1,024 open files.
        if not wait([output], max(0.0, seconds)):
            return False
        data = os.read(output, 1 << 16)
        *lines, self._unread = (self._unread + data).split(b"\n")
        for line in lines:
            answer = json.loads(line)
            if "started" in answer:
                self._started.append(answer["started"])
            else:
                self._ended[answer["ended"]] = answer["status"]
        return bool(data)


def _is_running(pid: int) -> bool:
    try:
        os.kill(pid, 0)
    except ProcessLookupError:
        return False
    return True
