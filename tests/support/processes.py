"""Processes that start quickly, because they are forked from one that has imported the product (`preloaded`).

They share only these imports. Each has its own process id, threads, event loop and connections, and ends with a signal
or an exit status. Linux only.
"""

import ctypes
import multiprocessing
import os
import signal
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from multiprocessing.connection import wait
from multiprocessing.forkserver import ForkServer
from pathlib import Path

from tests.support.kernels import compile_once

_FORKING = multiprocessing.get_context("forkserver")
_FORKING.set_forkserver_preload(["tests.support.preloaded"])

WITH_TORCH = ForkServer()
"""Starts at its first use. Only some tests fork from it, because learners notice whether PyTorch is imported."""
WITH_TORCH.set_forkserver_preload(["tests.support.preloaded_torch"])

_PR_SET_PDEATHSIG = 1
# A Python that is built for old systems, such as conda's, has no functions for these system calls.
_PIDFD_SEND_SIGNAL = 424
_PIDFD_OPEN = 434

# Numba reads the folder of the kernels when it is imported, which happens once, in the process that forks.
compile_once()


class Process:
    """Calls `main`, which returns the exit status. The output is appended to `log`."""

    def __init__(self, main: Callable[[], int], environment: Mapping[str, str], log: Path) -> None:
        self.log = log
        # The process that forks has the environment of the first test, and each test has its own records of data sets.
        own = {name: os.environ[name] for name in ["XDG_STATE_HOME"] if name in os.environ}
        self._process = _FORKING.Process(target=_run, args=(main, {**own, **environment}, str(log)))
        self._process.start()
        self.pid: int = self._process.pid
        self._final_status: int | None = None

    @property
    def exit_status(self) -> int | None:
        """Negative after a signal; None while it runs."""
        return self._process.exitcode if self._final_status is None else self._final_status

    def signal(self, signum: int) -> None:
        if self.exit_status is None:
            with suppress(ProcessLookupError):
                os.kill(self.pid, signum)

    def kill(self) -> None:
        """Kill the process and its descendants, and wait until they have ended. Harmless if it has ended."""
        if self.exit_status is None:
            for descriptor in _stop_tree(self.pid):
                with suppress(ProcessLookupError):
                    _system_call(_PIDFD_SEND_SIGNAL, descriptor, signal.SIGKILL, 0, 0)
                wait([descriptor], 60)
                os.close(descriptor)
        if self._final_status is None:
            self._process.join()
            self._final_status = self._process.exitcode
            # Its pipes would stay open until a garbage collection, and hundreds of tests would use up the descriptors.
            self._process.close()


def _stop_tree(pid: int) -> list[int]:
    """Stop a process and its descendants, so that none reacts to the end of another. Returns their pidfds."""
    descriptors = []
    with suppress(ProcessLookupError, FileNotFoundError):
        descriptors.append(_system_call(_PIDFD_OPEN, pid, 0))
        _system_call(_PIDFD_SEND_SIGNAL, descriptors[0], signal.SIGSTOP, 0, 0)
        for child in Path(f"/proc/{pid}/task/{pid}/children").read_text().split():
            descriptors[:0] = _stop_tree(int(child))
    return descriptors


def _system_call(number: int, *arguments: int) -> int:
    result = ctypes.CDLL(None, use_errno=True).syscall(*map(ctypes.c_long, (number, *arguments)))
    if result < 0:
        error = ctypes.get_errno()
        raise OSError(error, os.strerror(error))
    return result


def _run(main: Callable[[], int], environment: dict[str, str], log: str) -> None:
    # Nothing may be left when the tests are killed.
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    # Numba makes locks of the default kind, and those of "forkserver" outlive a process that is killed.
    multiprocessing.set_start_method("fork", force=True)
    descriptor = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
    os.dup2(descriptor, 1)
    os.dup2(descriptor, 2)
    os.environ.update(environment)
    sys.exit(main())
