"""Runs a command that starts Ray, which by default contacts cloud metadata services and public DNS. Linux only."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Sequence
from pathlib import Path
from tempfile import TemporaryDirectory

ROOT = Path(__file__).parents[2]

# With its own process namespace, nothing that Ray starts can outlive the command.
_UNSHARE = ["unshare", "--map-root-user", "--net", "--pid", "--fork", "--kill-child", "--mount-proc"]
_WITH_LOOPBACK = ["sh", "-c", 'ip link set lo up && "$@"', "sh"]
_WITHOUT_CONTACTS = {
    "RAY_USAGE_STATS_ENABLED": "0",
    "RAY_USAGE_STATS_REPORT_URL": "http://127.0.0.1:9",
    # Otherwise, Ray finds its own address with a route to a public DNS server.
    "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",
}


def without_network(command: Sequence[str], seconds: float) -> subprocess.CompletedProcess[str]:
    """Run it in the project's folder, in a network namespace with only loopback. Its output is in `stdout`."""
    # A short name, because Ray's sockets are in it.
    with TemporaryDirectory(prefix="ray") as home:
        # Ray asks cloud metadata services unless it finds this file.
        Path(home, "ray_bootstrap_config.yaml").write_text("{}")
        cache = os.environ.get("XDG_CACHE_HOME") or str(Path.home() / ".cache")
        return subprocess.run(
            [*_UNSHARE, *_WITH_LOOPBACK, *command],
            cwd=ROOT,
            env=os.environ | _WITHOUT_CONTACTS | {"HOME": home, "RAY_TMPDIR": home, "XDG_CACHE_HOME": cache},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=seconds,
            check=False,
        )
