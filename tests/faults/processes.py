"""Controllers and learners as processes, forked from one that has imported them.

What they would import anyway is all that they share: each has its own process id, threads, event loop and connections,
and ends by signals and exit statuses as `python -m metisfl_controller` and `python -m metisfl_learner` do.
"""

from __future__ import annotations

import ctypes
import multiprocessing
import os
import signal
import sys
from collections.abc import Mapping
from pathlib import Path

from tests.kernels import compile_once

# Numba reads this when it is imported, which happens once, in the process that forks.
compile_once()

_FORKING = multiprocessing.get_context("forkserver")
_FORKING.set_forkserver_preload(["metisfl_controller.service", "metisfl_learner.process.run", "tests.faults.learner"])

_PR_SET_PDEATHSIG = 1


class Process:
    """`module` is that of `python -m`; what the process writes is appended to `log`."""

    def __init__(self, module: str, environment: Mapping[str, str], log: Path) -> None:
        self._process = _FORKING.Process(target=_run, args=(module, dict(environment), str(log)))
        self._process.start()

    @property
    def exit_status(self) -> int | None:
        """Negative after a signal; None while it runs."""
        return self._process.exitcode

    @property
    def pid(self) -> int:
        return self._process.pid

    def signal(self, signum: int) -> None:
        if self.exit_status is None:
            os.kill(self.pid, signum)

    def kill(self) -> None:
        """And wait for its end; harmless when it has ended."""
        self.signal(signal.SIGKILL)
        self._process.join()


def _run(module: str, environment: dict[str, str], log: str) -> None:
    # Nothing may be left when the tests are killed.
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    # Numba makes locks of the default kind, and those of "forkserver" outlive a process that is killed.
    multiprocessing.set_start_method("fork", force=True)
    descriptor = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
    os.dup2(descriptor, 1)
    os.dup2(descriptor, 2)
    os.environ.update(environment)
    if module == "metisfl_learner":
        from metisfl_learner.__main__ import main
        from tests.faults.learner import keep_journal

        keep_journal()
    else:
        from metisfl_controller.__main__ import main
    sys.exit(main())
