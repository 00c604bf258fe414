"""Tracks the chunks of a transfer as they arrive."""

import xxhash

from metisfl.proto.v1 import model_pb2
from metisfl.wire.frames import ChunkFrame, FrameError
from metisfl.wire.limits import CHUNK_BYTES


class Reassembly:
    """Tracks which bytes of a transfer have arrived, and verifies its checksums.

    The sections have `sizes` bytes. Chunks must arrive in order: all of the first section, then those of the next.
    """

    def __init__(self, *sizes: int) -> None:
        self.sizes = sizes
        self.offsets = [0] * len(sizes)
        """Bytes received of each section. An interrupted transfer is resumed there."""
        self.section = self._first_with_room(0)
        """The first incomplete section, or the last one if all are complete."""
        self._blocks = [xxhash.xxh3_64() for _ in sizes]

    @property
    def received(self) -> int:
        """Bytes received in total."""
        return sum(self.offsets)

    @property
    def nbytes(self) -> int:
        return sum(self.sizes)

    @property
    def offset(self) -> int:
        """Bytes received of the current section."""
        return self.offsets[self.section]

    def take(self, chunk: ChunkFrame) -> None:
        """Record a received chunk. Raises FrameError unless it is the next one."""
        section = self.section
        offset = self.offset
        size = min(CHUNK_BYTES, self.sizes[section] - offset)
        if (chunk.section, chunk.offset, len(chunk.data)) != (section, offset, size):
            raise FrameError(
                f"a chunk of {len(chunk.data)} bytes at {chunk.offset} of section {chunk.section} arrived where {size} "
                f"at {offset} of section {section} were expected"
            )
        self.take_next(chunk.checksum)

    def take_next(self, checksum: int) -> None:
        """Record that the next chunk has arrived with this checksum."""
        section = self.section
        self._blocks[section].update(checksum.to_bytes(8, "little"))
        self.offsets[section] = min(self.offsets[section] + CHUNK_BYTES, self.sizes[section])
        self.section = self._first_with_room(section)

    def take_all(self) -> None:
        """Record that all bytes are there, although they did not come in chunks. `finish` is not needed then."""
        self.offsets[:] = self.sizes
        self.section = self._first_with_room(0)

    def finish(self, message: model_pb2.Finish) -> None:
        """Check that the transfer is complete. Raises FrameError if bytes are missing, or if a section's checksum
        differs, in which case everything has to be sent again."""
        if self.received != self.nbytes:
            raise FrameError(f"the transfer ended after {self.received} of {self.nbytes} bytes")
        if list(message.section_checksums) != [blocks.intdigest() for blocks in self._blocks]:
            self.start_again()
            raise FrameError("a section's checksum does not match the received data")

    def start_again(self) -> None:
        """Discard what has been received."""
        for section, blocks in enumerate(self._blocks):
            self.offsets[section] = 0
            blocks.reset()
        self.section = self._first_with_room(0)

    def _first_with_room(self, section: int) -> int:
        while section < len(self.sizes) - 1 and self.offsets[section] == self.sizes[section]:
            section += 1
        return section
