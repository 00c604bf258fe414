"""Describes the machine on which something was measured, without its names or paths."""

import platform
from importlib.metadata import PackageNotFoundError, version
from pathlib import Path
from typing import Any

from metisfl import __version__
from metisfl.host.platforms import physical_memory, usable_processors

_PACKAGES = ("grpcio", "numba", "numpy", "protobuf")


def machine() -> dict[str, Any]:
    """CPU, memory and versions."""
    # The metadata of an editable installation keeps the version that the checkout had when it was installed.
    own_version = {"metisfl-operator": __version__}
    return {
        "cpu": _cpu(),
        "cores": usable_processors(),
        "memory_gib": round(physical_memory() / 2**30, 1),
        "kernel": platform.release().split("-")[0],
        "python": platform.python_version(),
        "versions": own_version | {name: _version(name) for name in _PACKAGES},
    }


def last_level_cache_bytes() -> int:
    """The largest cache that the kernel knows of; 32 MiB where it tells none."""
    sizes = [path.read_text().strip() for path in Path("/sys/devices/system/cpu/cpu0/cache").glob("index*/size")]
    units = {"K": 1 << 10, "M": 1 << 20}
    return max((int(size[:-1]) * units[size[-1]] for size in sizes if size[-1] in units), default=32 << 20)


def _cpu() -> str:
    try:
        lines = Path("/proc/cpuinfo").read_text().splitlines()
    except OSError:
        return platform.processor() or "unknown"
    return next((line.split(":", 1)[1].strip() for line in lines if line.startswith("model name")), "unknown")


def _version(package: str) -> str:
    try:
        return version(package)
    except PackageNotFoundError:
        return "not installed"
