"""Stores the chunks of an upload in its slot, in a transfer process."""

from functools import lru_cache

from metisfl.wire.frames import ChunkFrame
from metisfl.wire.layout import Buffer
from metisfl.wire.limits import CHUNK_BYTES
from metisfl_controller.aggregation.kernels.flaws import ChunkSearch
from metisfl_controller.transfer_processes.link import Target

_MAPPED_BYTES = 64 << 10
"""Linux maps this much shared memory when a process first reads a page, but only one page when it first writes. So a
byte of each such range is read before a chunk is copied, which saves most page faults in a slot that is new to this
process."""

_search_of = lru_cache(maxsize=16)(ChunkSearch)


class Filling:
    """The permission to write to one slot. Each chunk is written within one call, so none is written after this object
    has been dropped."""

    def __init__(self, memory: Buffer, target: Target) -> None:
        self._memory = memory
        self._target = target
        self._checksums: list[int] = []
        self._payload = 0
        self._is_sound = True

    def store(self, chunk: ChunkFrame) -> bool:
        """Copy a chunk, and search it for flaws. Returns False, without writing, unless it is the next one.

        Raises FrameError if it is damaged.
        """
        starts, sizes, offsets, planes = self._target
        section = next((number for number, size in enumerate(sizes) if offsets[number] < size), None)
        if section is None:
            return False
        offset = offsets[section]
        size = min(CHUNK_BYTES, sizes[section] - offset)
        if (chunk.section, chunk.offset, len(chunk.data)) != (section, offset, size):
            return False

        chunk.verify()
        content = self._memory[starts[section] : starts[section] + sizes[section]]
        content[offset : offset + size : _MAPPED_BYTES].tobytes()  # This maps the pages.
        if _search_of(planes[section]).finds_while_copying(content, offset, chunk.data):
            self._is_sound = False
        offsets[section] += size
        self._checksums.append(chunk.checksum)
        self._payload += chunk.payload
        return True

    def take_report(self) -> tuple[list[int], int, bool]:
        """Return the checksums and the bytes on the wire of the chunks since the last call, and whether all chunks so
        far were sound."""
        report = (self._checksums, self._payload, self._is_sound)
        self._checksums = []
        self._payload = 0
        return report
