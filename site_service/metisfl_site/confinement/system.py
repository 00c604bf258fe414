"""What every confined learner gets of the machine: the system, the installation, devices and variables."""

import mimetypes
import os
import subprocess
import sys
from collections.abc import Mapping
from contextlib import suppress
from importlib.util import find_spec
from pathlib import Path

from metisfl.host.library_defaults import LIBRARY_DEFAULTS
from metisfl.variables import PREFIX

_SYSTEM = "usr bin sbin lib lib32 lib64 nix/store opt/rocm* proc sys var/cache/fontconfig dev/random dev/urandom"
_SETTINGS = (
    "ld.so.* passwd group nsswitch.conf hosts host.conf gai.conf resolv.conf protocols services localtime timezone "
    "locale.alias *-release debian_version python3* fonts matplotlibrc ssl/certs ssl/openssl.cnf pki/ca-trust "
    "pki/tls/certs pki/tls/openssl.cnf crypto-policies OpenCL nccl.conf"
)
"""The readable files in /etc. Its other files can contain passwords."""

_DEV = "/dev"
_DEVICES = "null zero full nvidia* dri kfd dxg accel*"
_MODPROBE_SECONDS = 60
_PACKAGES = (
    "metisfl",
    "metisfl_analyses",
    "metisfl_cli",
    "metisfl_controller",
    "metisfl_driver",
    "metisfl_learner",
    "metisfl_reader",
    "metisfl_reports",
    "metisfl_site",
    "metisfl_start",
)
_VARIABLES = (
    "PATH LD_LIBRARY_PATH PYTHONPATH PYTHONHOME PYTHONUNBUFFERED PYTHONDONTWRITEBYTECODE PYTHONHASHSEED LANG TZ USER "
    "LOGNAME KERAS_BACKEND JAX_PLATFORMS XLA_FLAGS TORCH_HOME HF_HOME HF_HUB_CACHE "
    "PYTHONNOUSERSITE PYTHONUTF8 JAX_ENABLE_X64 JAX_DEFAULT_MATMUL_PRECISION CUBLAS_WORKSPACE_CONFIG "
    "NVIDIA_TF32_OVERRIDE TF_DETERMINISTIC_OPS TF_ENABLE_ONEDNN_OPTS TF_USE_LEGACY_KERAS MKL_CBWR"
)
_GPU_MEMORY = (
    "PYTORCH_ALLOC_CONF PYTORCH_CUDA_ALLOC_CONF PYTORCH_HIP_ALLOC_CONF PYTORCH_NO_CUDA_MEMORY_CACHING "
    "XLA_CLIENT_MEM_FRACTION TF_FORCE_GPU_ALLOW_GROWTH TF_GPU_ALLOCATOR"
)
"""The variables with which a site limits the frameworks' use of a GPU's memory. JAX's other ones have a prefix."""

_PREFIXES = (PREFIX, "LC_", "CUDA_", "NCCL_", "TORCH_NCCL_", "XLA_PYTHON_CLIENT_")


def readable(environment: Mapping[str, str]) -> list[Path]:
    """Return the paths of the system and of the installation that every confined learner may read."""
    installation = [sys.prefix, sys.base_prefix, *sys.path]
    for name in _PACKAGES:
        package = find_spec(name)
        if package is not None:
            installation.extend(package.submodule_search_locations or ())
    libraries = environment.get("LD_LIBRARY_PATH", "").split(os.pathsep)
    candidates = map(Path, (*installation, *libraries, *mimetypes.knownfiles))
    # Leave out the root folder, which can be Python's prefix. Its folders with programs are already in `_SYSTEM`.
    absolute = (path for path in candidates if path.is_absolute() and path != path.parent)
    return [*_matching_paths("/", _SYSTEM), *_matching_paths("/etc", _SETTINGS), *absolute]


def devices() -> list[Path]:
    """Return the devices that a learner may use. They include those of GPUs, which has not been tested."""
    return _matching_paths(_DEV, _DEVICES)


def has_nvidia_gpu() -> bool:
    return bool(_matching_paths(_DEV, "nvidia*"))


def create_cuda_devices() -> None:
    """Create /dev/nvidia-uvm, which is missing until CUDA is first used after a boot. Call this before `devices`.

    CUDA would run the same setuid program, but cannot do so in a sandbox. If this fails, the learner finds no GPU.
    """
    if has_nvidia_gpu() and not _matching_paths(_DEV, "nvidia-uvm"):
        command = ["nvidia-modprobe", "--unified-memory", "--create-nvidia-device-file=0"]
        with suppress(OSError, subprocess.TimeoutExpired):
            subprocess.run(command, capture_output=True, timeout=_MODPROBE_SECONDS, check=False)


def variables(environment: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that a confined learner keeps: its own, and those that are known to hold no secret."""
    known = {*_VARIABLES.split(), *_GPU_MEMORY.split(), *LIBRARY_DEFAULTS}
    return {
        name: value
        for name, value in environment.items()
        if name in known or name.startswith(_PREFIXES) or name.endswith(("_NUM_THREADS", "_VISIBLE_DEVICES"))
    }


def _matching_paths(folder: str, patterns: str) -> list[Path]:
    """Return the paths in `folder` that match any of the glob `patterns`, which are separated by spaces."""
    return [path for pattern in patterns.split() for path in Path(folder).glob(pattern)]
