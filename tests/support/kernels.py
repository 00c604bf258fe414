"""Compiled kernels, as an image brings them: the first process that needs them compiles all, and others wait."""

import fcntl
import hashlib
import os
import subprocess
import sys
from pathlib import Path

from metisfl_controller import kernel_cache


def compile_once() -> None:
    """Have every kernel in the folder that controllers of this environment load them from. Call it before anything
    imports Numba, which reads the environment once."""
    folder = kernel_cache.prepare(os.environ)
    marker = folder / f"complete-{_sources()}"
    with (folder / "lock").open("a") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not marker.exists():
            # Two threads on any machine, so that the parallel forms are among them.
            environment = os.environ | {"NUMBA_NUM_THREADS": "2"}
            command = [sys.executable, "-m", "metisfl_controller.kernel_cache"]
            subprocess.run(command, env=environment, check=True, timeout=900)
            marker.touch()


def _sources() -> str:
    """Names the files that kernels were compiled from: Numba does not use those of another checkout, nor of files that
    were written anew."""
    files = sorted((Path(kernel_cache.__file__).parent / "aggregation" / "kernels").glob("*.py"))
    return hashlib.sha256(repr([(str(file), file.stat().st_mtime_ns) for file in files]).encode()).hexdigest()[:16]
