"""Runs a command that starts Ray, which by default contacts cloud metadata services and public DNS. Linux only."""

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path

from benchmarks.compare.isolation import offline_settings
from tests.support.loopback_only import UNSHARE

ROOT = Path(__file__).parents[2]

_WITH_LOOPBACK = ["sh", "-c", 'ip link set lo up && "$@"', "sh"]


def without_network(command: Sequence[str], seconds: float) -> subprocess.CompletedProcess[str]:
    """Run it in the project's folder, in a network namespace with only loopback. Its output is in `stdout`."""
    with offline_settings() as offline:
        cache = os.environ.get("XDG_CACHE_HOME") or str(Path.home() / ".cache")
        return subprocess.run(
            [*UNSHARE, *_WITH_LOOPBACK, *command],
            cwd=ROOT,
            env=os.environ | offline | {"RAY_TMPDIR": offline["HOME"], "XDG_CACHE_HOME": cache},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=seconds,
            check=False,
        )
