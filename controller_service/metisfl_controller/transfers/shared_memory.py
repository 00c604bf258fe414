"""The memory that the controller shares with its transfer processes: slots of uploads, and messages of downloads.

It is one sparse file without a name (memfd), so the size of /dev/shm does not matter, and the kernel frees it with the
last process. Only pages in use count towards the memory limit. Linux only.
"""

import itertools
import mmap
import os
import sys
import threading
import weakref
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from typing import Protocol

import numpy as np

from metisfl.host.memory_files import memory_file
from metisfl.wire.layout import Buffer

_ADDRESSES_PER_BYTE = 8
"""The size of the file relative to the available memory. A freed range is only used again for blocks of its size."""

_TRIMMED_BYTES = 16 << 20
"""Memory is returned in pieces of this size, because the interpreter's lock is held meanwhile."""


_serials = itertools.count()


class Block:
    """The range `start` … `stop` of the shared memory. It is free again when the last reference to it is dropped."""

    __slots__ = ("_free", "_whole", "serial", "start", "stop")

    def __init__(self, whole: Buffer, start: int, nbytes: int, free: deque[int]) -> None:
        self._whole = whole
        self._free = free
        self.serial = next(_serials)
        """Tells this block from earlier ones in the same range."""
        self.start = start
        self.stop = start + nbytes

    def __bytes__(self) -> bytes:
        return self._whole[self.start : self.stop].tobytes()

    def __del__(self) -> None:
        self._free.append(self.start)


class SharedMemory:
    """Allocates blocks, from any thread. Other processes map the file `descriptor`."""

    def __init__(self, available: int) -> None:
        """Create the memory for a controller that may use `available` bytes. Raises OSError."""
        file = memory_file()
        self.descriptor = file.fileno()
        weakref.finalize(self, file.close)
        os.ftruncate(self.descriptor, _ADDRESSES_PER_BYTE * available)
        self._mapping = mmap.mmap(self.descriptor, 0)
        self._whole: Buffer = np.frombuffer(self._mapping, np.uint8)
        self._address = self._whole.ctypes.data
        self._lock = threading.Lock()
        self._top = 0
        self._freed: dict[int, deque[int]] = {}
        """The starts of free ranges that still have their pages, by size."""
        self._trimmed: dict[int, deque[int]] = {}
        """The starts of free ranges without pages, by size."""

    def buffer(self, nbytes: int) -> Buffer:
        """Return aligned bytes with any content. They are freed with their last view. Raises MemoryError."""
        block = self._allocate(nbytes)
        buffer = np.frombuffer(self._mapping, np.uint8, nbytes, block.start)
        weakref.finalize(buffer, _keep_until_called, block)
        return buffer

    def position_of(self, buffer: Buffer) -> int:
        """Return where a result of `buffer` starts in the shared memory."""
        position: int = buffer.ctypes.data - self._address
        assert 0 <= position <= self._whole.size - buffer.size
        return position

    def join(self, pieces: Sequence[bytes | memoryview]) -> Block:
        """Copy pieces into a new block, one after the other. Raises MemoryError."""
        block = self._allocate(sum(map(len, pieces)))
        start = block.start
        for piece in pieces:
            self._whole[start : start + len(piece)] = np.frombuffer(piece, np.uint8)
            start += len(piece)
        return block

    def trim(self) -> None:
        """Return the pages of all free ranges to the system. This takes time, so call it in a thread."""
        with self._lock:
            sizes = list(self._freed)
        for size in sizes:
            with suppress(IndexError):
                while True:
                    start = self._freed[size].popleft()
                    for offset in range(0, size, _TRIMMED_BYTES):
                        self._remove_pages(start + offset, min(_TRIMMED_BYTES, size - offset))
                    self._trimmed[size].append(start)

    def _remove_pages(self, start: int, nbytes: int) -> None:
        if sys.platform == "linux":  # mypy also checks this module for macOS.
            self._mapping.madvise(mmap.MADV_REMOVE, start, nbytes)

    def _allocate(self, nbytes: int) -> Block:
        # Sizes are rounded up by at most an eighth, so that compressed chunks can use each other's ranges.
        step = max(mmap.PAGESIZE, (1 << nbytes.bit_length()) // 16)
        size = max(1, (nbytes + step - 1) // step) * step
        with self._lock:
            freed = self._freed.setdefault(size, deque())
            for free in (freed, self._trimmed.setdefault(size, deque())):
                with suppress(IndexError):
                    return Block(self._whole, free.pop(), nbytes, freed)
            if self._top + size > self._whole.size:
                raise MemoryError(f"no room for {nbytes} bytes in the shared memory")
            self._top += size
            return Block(self._whole, self._top - size, nbytes, freed)


def _keep_until_called(block: Block) -> None:
    """Do nothing. As a finaliser, this keeps a reference to the block until its buffer is gone."""


class OtherProcesses(Protocol):
    """What uploads and downloads need to know about the `count` transfer processes."""

    count: int
    memory: SharedMemory

    def cpu_seconds(self) -> float:
        """Return their CPU time together."""
