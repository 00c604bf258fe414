"""Gives a new version the memory of one that is no longer used.

The kernel takes several times as long to supply new pages as the controller takes to compute a mean in them.
"""

import weakref
from collections import deque

import numpy as np

from metisfl.wire.layout import Buffer, aligned_zeros


class SpareMemory:
    """Keeps the memory of the last buffer that was freed. Any thread may use it."""

    def __init__(self) -> None:
        self._spare: deque[Buffer] = deque(maxlen=1)

    def allocate(self, nbytes: int) -> Buffer:
        """Return zeroed, aligned bytes, in the spare memory if it has this size. Raises MemoryError."""
        memory = self._take(nbytes)
        if memory is None:
            memory = aligned_zeros(nbytes)
        else:
            memory.fill(0)
        # Views of an array over a memoryview refer to that array, so it exists as long as any of them.
        buffer: Buffer = np.frombuffer(memory.data, np.uint8)
        weakref.finalize(buffer, self._spare.append, memory)
        return buffer

    def _take(self, nbytes: int) -> Buffer | None:
        try:
            memory = self._spare.pop()
        except IndexError:
            return None
        return memory if memory.size == nbytes else None
