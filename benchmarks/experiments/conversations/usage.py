"""Measures a command together with all processes that it starts. Linux only."""

import os
import re
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import psutil

from metisfl.host.library_defaults import LIBRARY_DEFAULTS

_SAMPLE_SECONDS = 0.1


class Usage(NamedTuple):
    processor_seconds: float
    """User and system time."""

    peak_bytes: int
    """The most resident memory of any one process."""


def usage_of(log: Path, module: str, *arguments: object) -> Usage:
    """Run a Python module with one thread, and write its output to `log`. Raises RuntimeError if it fails."""
    command = [sys.executable, "-m", module, *map(str, arguments)]
    environment = LIBRARY_DEFAULTS | os.environ | {"OMP_NUM_THREADS": "1"}
    seconds, peak_bytes = {}, 0
    with log.open("w") as output, psutil.Popen(command, env=environment, stdout=output, stderr=output) as process:
        # The usage that `wait` reports would lack the processes that are killed as a group.
        while process.returncode is None:
            with suppress(psutil.Error, OSError):
                for each in (process, *process.children(recursive=True)):
                    seconds[each.pid] = sum(each.cpu_times()[:2])
                    for kibibytes in re.findall(r"VmHWM:\s+(\d+)", Path(f"/proc/{each.pid}/status").read_text()):
                        peak_bytes = max(peak_bytes, 1024 * int(kibibytes))
            with suppress(psutil.TimeoutExpired, subprocess.TimeoutExpired):
                process.wait(_SAMPLE_SECONDS)
    if process.returncode:
        raise RuntimeError(log.read_text())
    return Usage(sum(seconds.values()), peak_bytes)
