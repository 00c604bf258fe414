"""Measures a command together with all processes that it starts."""

import os
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import psutil

from metisfl.host.library_defaults import LIBRARY_DEFAULTS

_SAMPLE_SECONDS = 0.1


def processor_seconds(log: Path, module: str, *arguments: object) -> float:
    """Run a Python module with one thread, and return its user and system time. Raises RuntimeError if it fails."""
    command = [sys.executable, "-m", module, *map(str, arguments)]
    environment = LIBRARY_DEFAULTS | os.environ | {"OMP_NUM_THREADS": "1"}
    seconds = {}
    with log.open("w") as output, psutil.Popen(command, env=environment, stdout=output, stderr=output) as process:
        # The usage that `wait` reports would lack the processes that are killed as a group.
        while process.returncode is None:
            with suppress(psutil.Error):
                for each in (process, *process.children(recursive=True)):
                    seconds[each.pid] = sum(each.cpu_times()[:2])
            with suppress(psutil.TimeoutExpired, subprocess.TimeoutExpired):
                process.wait(_SAMPLE_SECONDS)
    if process.returncode:
        raise RuntimeError(log.read_text())
    return sum(seconds.values())
