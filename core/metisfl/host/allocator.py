"""Keeps glibc from returning the memory of every chunk to the kernel.

gRPC and Python allocate and free some MiB for each MiB that arrives. By default, glibc returns such blocks to the
kernel immediately, and the kernel has to zero and map new pages for the next ones. On a fast network, these page faults
take more time than copying.
"""

import ctypes

# Parameters of mallopt(3).
_TRIM_THRESHOLD = -1
_MMAP_THRESHOLD = -3
_ARENA_MAX = -8

_KEPT_BYTES = 128 << 20
"""Free memory at the top of the heap that is kept for later allocations."""

_MODEL_BYTES = 16 << 20
"""Blocks of this size and above hold models, not chunks. They are returned to the kernel when they are freed."""


def keep_chunk_memory(*, one_arena: bool) -> bool:
    """Change the allocator settings of this process. Returns False, without an effect, if the C library is not glibc.

    With `one_arena`, all threads share one heap. Less memory is kept, but threads that allocate at the same time wait
    for each other. This suits a controller, but not a process with a framework that uses many threads.
    """
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is None:
        return False
    mallopt(_MMAP_THRESHOLD, _MODEL_BYTES)
    mallopt(_TRIM_THRESHOLD, _KEPT_BYTES)
    if one_arena:
        mallopt(_ARENA_MAX, 1)
    return True
