"""Arrays in mapped files, for models that exceed the memory budget.

They are used like ordinary arrays, but the kernel can write their pages back and drop them, so the process only needs
memory for the parts that it is using. Code that processes such arrays calls `release` for the parts behind it.
Otherwise, the kernel would have to find out which pages are no longer needed, which may be too late in a container with
a memory limit.
"""

import mmap
import os
import tempfile
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from metisfl.host.platforms import reserve, sync_data
from metisfl.wire.layout import Buffer

PREFIX = "upload-"
"""Prefix of the files' names, until they are unlinked."""

WRITTEN_BACK_BYTES = 32 << 20
"""Large files are synced each time that this much has been written, because dirty pages cannot be dropped, and a
container that reaches its memory limit is killed."""


_TILE = 1 << 24
"""Number of elements after which memory is released: 128 MiB of float64."""

Array = NDArray[np.generic]


_LARGE_BYTES = 64 << 20
_closing = ThreadPoolExecutor(1, thread_name_prefix="unmapping")


class _Mapping(mmap.mmap):
    """A memory map that knows its address."""

    address: int

    def __del__(self) -> None:
        """Close a large mapping in another thread.

        Unmapping takes about 0.2 s per GiB. The thread that drops the last reference may be the event loop, which must
        not wait that long.
        """
        if not self.closed and len(self) >= _LARGE_BYTES:
            with suppress(RuntimeError):  # the interpreter ends
                _closing.submit(self.close)


class MappedFile:
    """An unlinked file with `nbytes` bytes. `buffer`: its content, initially zeros. `close` ends writing. The disk
    space is freed when there are no more references to the buffer."""

    def __init__(self, directory: Path, nbytes: int) -> None:
        """Create and map the file in `directory`. Raises OSError if there is not enough disk space."""
        descriptor, name = tempfile.mkstemp(prefix=PREFIX, dir=directory)
        try:
            # Unlinked immediately, so that the space is freed however this process ends.
            Path(name).unlink()
            # Reserved in advance, because a full disk would later cause a SIGBUS instead of an error.
            size = max(1, nbytes)  # nothing of no size can be mapped
            reserve(descriptor, size)
            mapping = _Mapping(descriptor, size)
        except BaseException:
            os.close(descriptor)
            raise
        self._descriptor: int | None = descriptor
        self._unsynced = 0
        whole = np.frombuffer(mapping, dtype=np.uint8)
        mapping.address = whole.ctypes.data
        self.buffer: Buffer = whole[:nbytes]
        self.max_unsynced = WRITTEN_BACK_BYTES
        """The file is synced each time that this much has been written."""

    def write(self, offset: int, data: memoryview) -> None:
        """Write bytes at an offset. Blocks while the disk is busy. Raises OSError."""
        assert self._descriptor is not None, "write after close"
        while data:
            # Written through the file descriptor, because a page fault in the mapping would hold the interpreter's lock
            # while it waits for the disk.
            written = os.pwrite(self._descriptor, data[:WRITTEN_BACK_BYTES], offset)
            data = data[written:]
            offset += written
            self._unsynced += written
            if self._unsynced >= self.max_unsynced:
                sync_data(self._descriptor)
                self._unsynced = 0

    def close(self) -> None:
        """End writing. This can be called repeatedly."""
        if self._descriptor is not None:
            os.close(self._descriptor)
            self._descriptor = None


def mapped_zeros(directory: Path, nbytes: int) -> Buffer:
    """Zeroed bytes in an unlinked file. Raises OSError if there is not enough disk space."""
    file = MappedFile(directory, nbytes)
    file.close()
    return file.buffer


def mapped_file(path: Path, nbytes: int) -> Buffer:
    """The content of a file, read-only. Raises OSError, and ValueError if it has another size."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        if (size := os.fstat(descriptor).st_size) != nbytes:
            raise ValueError(f"{path.name} has {size} bytes, and {nbytes} were written")
        if not nbytes:
            return np.zeros(0, np.uint8)
        mapping = _Mapping(descriptor, nbytes, access=mmap.ACCESS_READ)
    finally:
        os.close(descriptor)
    whole = np.frombuffer(mapping, dtype=np.uint8)
    mapping.address = whole.ctypes.data
    return whole


def is_mapped(array: Array) -> bool:
    """Whether an array is in a file of this module."""
    return _mapping_of(array) is not None


def release(part: Array, *, written: bool) -> None:
    """Release the memory of a contiguous part of an array that is not needed for now. Ordinary memory is not affected.

    The content is kept, and is read from disk if it is needed again. `written` parts are written back first, which
    blocks until they are on disk. Raises OSError if that fails.
    """
    mapping = _mapping_of(part)
    if mapping is None or not part.nbytes:
        return

    # Both system calls need an offset at the start of a page.
    start = part.ctypes.data - mapping.address
    page_start = start - start % mmap.PAGESIZE
    length = min(start + part.nbytes, len(mapping)) - page_start
    if written:
        mapping.flush(page_start, length)
    mapping.madvise(mmap.MADV_DONTNEED, page_start, length)


def tiles(
    elements: int, *, read: Iterable[Array | None] = (), written: Iterable[Array] = (), tile: int | None = None
) -> Iterator[tuple[int, int]]:
    """Yield ranges (start, stop) that cover `elements`, and release the mapped memory of each range after its use.

    `read` and `written` are the arrays that the caller processes. None in `read` is ignored. An array may have another
    length than `elements`, as the scales of blocks and the indices of TopK do. A proportional part of it is then
    released, which at worst costs another read from disk.

    `tile` is the length of a range. By default, there is only one range, unless one of the arrays is in a file. Raises
    OSError if written parts cannot be stored.
    """
    read_files = [array for array in read if array is not None and is_mapped(array)]
    written_files = [array for array in written if is_mapped(array)]
    if tile is None:
        tile = _TILE if read_files or written_files else elements
    for start in range(0, elements, max(1, tile)):
        stop = min(elements, start + tile)
        yield start, stop
        for array in written_files:
            release(_proportional_part(array, start, stop, elements), written=True)
        for array in read_files:
            release(_proportional_part(array, start, stop, elements), written=False)


def _proportional_part(array: Array, start: int, stop: int, elements: int) -> Array:
    """Return the part of `array` that corresponds to the range `start` … `stop` of `elements` elements."""
    return array[start * array.size // elements : stop * array.size // elements]


def _mapping_of(array: Array) -> _Mapping | None:
    """Return the memory map of this module that `array` is a view of, or None if it is in other memory."""
    owner: object = array
    while isinstance(owner, np.ndarray):
        owner = owner.base
    if isinstance(owner, memoryview):
        owner = owner.obj
    return owner if isinstance(owner, _Mapping) else None
