"""Measures how many workers fit on a GPU, and notices when its memory runs out. Both work with any framework."""

import ctypes
import re
import sys
from dataclasses import dataclass
from types import CodeType

from metisfl.host.platforms import peak_memory
from metisfl_learner.context.devices import Placement

_CONTEXT_BYTES = 1 << 30
"""The memory that CUDA and its libraries take on the GPU for each process, which frameworks do not count."""

_MARGIN = 1.5
"""The factor on a measured peak, for the memory that an allocator caches, and for clients that need more."""

_ERROR_TYPES = ("OutOfMemoryError", "ResourceExhaustedError")
# NVIDIA's libraries have many names for a failed allocation, such as CUDNN_STATUS_INTERNAL_ERROR, so all errors count.
_ERROR_TEXT = re.compile(r"out of memory|RESOURCE_EXHAUSTED|\bCU[A-Z]+_STATUS_|cuFFT error|unable to find an engine")

_MONITORING_TOOL = 4
"""An identifier for `sys.monitoring` that is not reserved for debuggers, coverage or profilers."""


@dataclass(frozen=True)
class Footprint:
    """The most bytes that a worker has used on its GPU and on the host, and the bytes that it has left on that GPU."""

    gpu_bytes: int
    host_bytes: int
    free_gpu_bytes: int


def measure_footprint(placement: Placement) -> Footprint | None:
    """Return the footprint of this process, or None if its framework or the driver cannot tell."""
    gpu_bytes = placement.peak_memory() if placement.peak_memory else None
    if gpu_bytes is None or (free_bytes := free_gpu_bytes()) is None:
        return None
    return Footprint(gpu_bytes, peak_memory(), free_bytes)


def workers_that_fit(footprint: Footprint | None, gpus: int, cores: int, host_bytes: int) -> int:
    """Return the number of workers for a machine. Each GPU gets the same number, and at least one."""
    if footprint is None:
        return gpus
    needed_bytes = int(_MARGIN * footprint.gpu_bytes) + _CONTEXT_BYTES
    on_one_gpu = 1 + footprint.free_gpu_bytes // needed_bytes
    # The other half of the host's memory is for the controller, and for other programs.
    on_host = min(cores, host_bytes // 2 // footprint.host_bytes)
    return gpus * max(1, min(on_one_gpu, on_host // gpus))


def free_gpu_bytes() -> int | None:
    """Ask CUDA's driver for the free memory of this process's first GPU. Returns None if that fails."""
    try:
        cuda = ctypes.CDLL("libcuda.so.1")
    except OSError:
        return None
    device, context = ctypes.c_int(), ctypes.c_void_p()
    free, total = ctypes.c_size_t(), ctypes.c_size_t()
    # Frameworks use the primary context, so this creates none. Each call returns 0 if it succeeds.
    if cuda.cuDeviceGet(ctypes.byref(device), 0) or cuda.cuDevicePrimaryCtxRetain(ctypes.byref(context), device):
        return None
    cuda.cuCtxPushCurrent_v2(context)
    has_failed = cuda.cuMemGetInfo_v2(ctypes.byref(free), ctypes.byref(total))
    cuda.cuCtxPopCurrent_v2(ctypes.byref(context))
    cuda.cuDevicePrimaryCtxRelease_v2(device)
    return None if has_failed else free.value


class MemoryWatch:
    """Notices whether any code in this process runs out of a GPU's memory from now on. A process can have one.

    It also sees errors that are caught. Code that then goes on in another way, for example with smaller batches, would
    make a result depend on what other workers were doing.
    """

    def __init__(self) -> None:
        self.has_run_out = False
        sys.monitoring.use_tool_id(_MONITORING_TOOL, "metisfl")
        sys.monitoring.register_callback(_MONITORING_TOOL, sys.monitoring.events.RAISE, self._on_raise)
        sys.monitoring.set_events(_MONITORING_TOOL, sys.monitoring.events.RAISE)

    def _on_raise(self, _code: CodeType, _offset: int, error: BaseException) -> None:
        if is_lack_of_memory(error):
            self.has_run_out = True


def is_lack_of_memory(error: BaseException) -> bool:
    """Return whether PyTorch, JAX or TensorFlow may have raised this error because a GPU's memory is used up."""
    if type(error).__name__ in _ERROR_TYPES:
        return True
    return isinstance(error, RuntimeError) and _ERROR_TEXT.search(str(error)) is not None
