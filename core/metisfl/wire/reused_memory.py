"""Memory for transfers. New pages cost more CPU time than filling them, because the kernel has to clear them."""

import math
import threading
import weakref
from collections.abc import Callable

import numpy as np

from metisfl.wire.layout import Buffer, aligned_zeros

REUSED_RESULT_BYTES = 64 << 20
"""The memory of larger results is not reused if they are sent whole, because keeping it would raise the peak during
training."""


class ReusedMemory:
    """Hands out the same memory again if nothing refers to it any more. The user's code may keep received weights.

    Any thread may use it.
    """

    def __init__(self, max_bytes: float = math.inf) -> None:
        """Create an empty pool for one buffer. Buffers larger than `max_bytes` are not kept for reuse."""
        self._max_bytes = max_bytes
        self._memory = aligned_zeros(0)
        self._in_use: Callable[[], Buffer | None] = lambda: None
        self._lock = threading.Lock()

    def allocate(self, nbytes: int) -> Buffer:
        """Return an aligned buffer, with zeros or with what the last one contained."""
        if nbytes > self._max_bytes:
            return aligned_zeros(nbytes)
        with self._lock:
            if self._in_use() is not None or self._memory.size < nbytes:
                self._memory = aligned_zeros(nbytes)
            # Views of an array over a memoryview refer to that array, so it exists as long as any of them.
            buffer: Buffer = np.frombuffer(self._memory.data[:nbytes], np.uint8)
            self._in_use = weakref.ref(buffer)
        return buffer

    def zeros(self, nbytes: int) -> Buffer:
        """Return an aligned buffer with zeros."""
        buffer = self.allocate(nbytes)
        buffer.fill(0)
        return buffer
