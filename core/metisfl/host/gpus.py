"""Finds NVIDIA's GPUs without importing a framework or initialising CUDA."""

import os
from collections.abc import Mapping
from functools import cache
from itertools import takewhile
from pathlib import Path

VISIBLE_GPUS = "CUDA_VISIBLE_DEVICES"

_ROOT = Path("/")


def visible_gpus(environment: Mapping[str, str]) -> list[str]:
    """The GPUs of a process with this environment, each as a value for CUDA_VISIBLE_DEVICES."""
    count = _count_devices(_ROOT)
    if not count or VISIBLE_GPUS not in environment:
        return [str(index) for index in range(count)]
    # CUDA ignores an invalid entry, such as -1, and all that follow it.
    entries = (entry.strip() for entry in environment[VISIBLE_GPUS].split(","))
    return list(takewhile(lambda entry: entry.isdigit() or entry.startswith(("GPU-", "MIG-")), entries))


@cache
def _count_devices(root: Path) -> int:
    """The number of NVIDIA's GPUs that this process may open. It is cached, because a simulation asks for each task."""
    # WSL has one device file for the GPUs of all makers, and this library if one is NVIDIA's.
    in_wsl = (root / "dev/dxg").exists() and (root / "usr/lib/wsl/lib/libcuda.so.1").exists()
    # A container or a Slurm job may see the files of all GPUs, while its control group allows only some. CUDA numbers
    # those from 0. `access` asks the control group too, and unlike `open`, it does not wake the GPU.
    usable = [path for path in root.glob("dev/nvidia[0-9]*") if os.access(path, os.R_OK | os.W_OK)]
    return len(usable) or int(in_wsl)
