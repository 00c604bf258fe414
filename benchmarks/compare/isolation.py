"""Keeps the other systems from contacting anything but this machine.

Flower's simulation starts Ray, which by default reports its usage, asks the metadata servers of clouds, and connects to
a public DNS server to find its own address. Settings turn that off. They do not cover compiled code or later releases,
so every other system also runs in a network namespace that has only loopback.
"""

from __future__ import annotations

import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from benchmarks.compare.children import CompareError

_NAMESPACE = (
    "unshare",
    "--map-root-user",
    "--net",
    "sh",
    "-c",
    'PATH="$PATH:/usr/sbin" ip link set lo up && exec "$@"',
    "sh",
)

_SETTINGS = {
    "FLWR_TELEMETRY_ENABLED": "0",
    "FLWR_DISABLE_UPDATE_CHECK": "1",
    # The workers of pfl-research connect through PyTorch's Gloo.
    "GLOO_SOCKET_IFNAME": "lo",
    "RAY_ADDRESS": "local",
    # On Linux, too, this makes Ray use loopback as its address.
    "RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER": "0",
    "RAY_USAGE_STATS_ENABLED": "0",
    # One report may be sent although they are turned off.
    "RAY_USAGE_STATS_REPORT_URL": "http://127.0.0.1:9/",
    "RAY_OVERRIDE_RESOURCES": '{"TPU": 0}',
}


def in_namespace(*command: str) -> list[str]:
    """The command in a new network namespace. Raises CompareError if this machine allows none."""
    try:
        subprocess.run([*_NAMESPACE, "true"], check=True, capture_output=True, timeout=10)
    except (OSError, subprocess.SubprocessError) as error:
        raise CompareError(
            "other systems only run in a network namespace, which needs `unshare`, `ip` and the right to create one"
        ) from error
    return [*_NAMESPACE, *command]


@contextmanager
def offline_settings() -> Iterator[dict[str, str]]:
    """Environment variables, with a temporary home directory."""
    with tempfile.TemporaryDirectory(prefix="compare-home-") as home:
        # Only this file keeps Ray from asking for a cloud's metadata.
        Path(home, "ray_bootstrap_config.yaml").write_text("{}\n")
        yield {**_SETTINGS, "HOME": home}
