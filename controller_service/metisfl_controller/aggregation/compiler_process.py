"""Compiles kernels in other processes while the controller starts, which shortens the time until the first round.

`metisfl_controller.kernel_cache` compiles the kernels of `usual_kernels` into the cache, and writes a line after each.
The aggregation thread then loads them from there. Whatever is missing, it compiles itself.
"""

import os
import select
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from types import TracebackType
from typing import Self

from metisfl.variables import ControllerVariable

LIMIT_SECONDS = 60.0
"""Time limit for one kernel. None takes longer than a few seconds."""


class CompilerProcess:
    """A process that compiles kernels. It is a context manager, which ends the process on exit."""

    def __init__(self, federation: Path) -> None:
        """Start compiling the kernels that the Federation file `federation` needs.

        Raises OSError if the process cannot be started.
        """
        self._process = subprocess.Popen(
            [sys.executable, "-P", "-m", "metisfl_controller.kernel_cache", str(federation)],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            # The controller itself finds and reports all errors.
            stderr=subprocess.DEVNULL,
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._process.kill()
        # Closes its pipe, too.
        self._process.communicate()

    def progress(self) -> Iterator[int]:
        """Yield the number of newly compiled kernels each time the process reports some, until it ends.

        A process that is silent for LIMIT_SECONDS is killed.
        """
        assert self._process.stdout is not None
        output = self._process.stdout.fileno()
        while select.select([output], [], [], LIMIT_SECONDS)[0]:
            # The process writes one byte, a newline, for each kernel.
            newlines = os.read(output, 1 << 10)
            if not newlines:
                return
            yield len(newlines)
        self._process.kill()


def cached_kernels() -> int:
    """The number of compiled functions in Numba's cache. It grows when one is compiled, but not when one is loaded."""
    folder = os.environ.get(ControllerVariable.KERNEL_CACHE)
    return len(list(Path(folder).glob("*/*.nbc"))) if folder else 0
