"""The chunk messages of an encoded model. They are created once for all learners, or for each learner if the model is
large or in a mapped file.

Kept messages are a second copy of the model. Creating them for each learner costs one more copy of each chunk, which
then is in the processor's cache when gRPC reads it.
"""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass

from metisfl.wire import frames
from metisfl.wire.compression import Zstd
from metisfl.wire.layout import Buffer
from metisfl.wire.limits import CHUNK_BYTES
from metisfl_controller.aggregation.mapped import is_mapped, release
from metisfl_controller.aggregation.memory import LARGE_MODEL_BYTES
from metisfl_controller.transfers.shared_memory import Block

BATCH = 4
"""Number of chunks that are created at a time."""

type Join = Callable[[Sequence[bytes | memoryview]], bytes | Block]
"""Puts the pieces of a message together, in this process's memory or in shared memory."""

bytes_of: Join = b"".join
"""Puts a message together in this process's memory."""


class RetiredError(Exception):
    """The download was interrupted. It can be resumed by another request."""


@dataclass(frozen=True)
class Chunk:
    """A message of a download."""

    message: bytes | Block
    payload: int = 0
    """Size of its payload on the wire."""

    checksum: int = 0


class Chunks(ABC):
    """The chunks of one section with `nbytes` bytes. `section`: its index in the transfer."""

    def __init__(self, section: int, nbytes: int) -> None:
        self.section = section
        self.count = _chunks_in(nbytes)

    @abstractmethod
    def stream(self, start: int) -> AsyncIterator[Chunk]:
        """The chunks from byte `start` on, which must be the start of a chunk, each as soon as it is available."""

    @abstractmethod
    def checksums(self) -> AsyncIterator[int]:
        """The checksum of each chunk, in order."""

    async def checksum(self) -> int:
        """The section's checksum."""
        return frames.combined_checksum([checksum async for checksum in self.checksums()])

    def retire(self) -> None:  # noqa: B027
        """Free the memory that no download may use any more."""


class KeptChunks(Chunks):
    """All chunks in memory. A thread creates them, and then drops its reference to `content`."""

    def __init__(self, section: int, content: Buffer, packer: Zstd | None, join: Join) -> None:
        super().__init__(section, content.size)
        self._join = join
        self._chunks: list[Chunk] = []
        self._more = asyncio.Event()
        self._loop = asyncio.get_running_loop()
        self._made = asyncio.ensure_future(asyncio.to_thread(self._make, content, packer))
        self._made.add_done_callback(lambda _: self._more.set())

    async def stream(self, start: int) -> AsyncIterator[Chunk]:
        number = _chunks_in(start)
        while number < self.count:
            while number >= len(self._chunks):
                await self._next()
            yield self._chunks[number]
            number += 1

    def checksums(self) -> AsyncIterator[int]:
        return (chunk.checksum async for chunk in self.stream(0))

    async def _next(self) -> None:
        """Wait for more chunks. Raises the error of the thread, if any."""
        if self._made.done():
            self._made.result()
        await self._more.wait()

    def _make(self, content: Buffer, packer: Zstd | None) -> None:
        for first in range(0, self.count, BATCH):
            batch = _make(self.section, content, first, packer, self._join)
            self._loop.call_soon_threadsafe(self._add, batch)

    def _add(self, batch: list[Chunk]) -> None:
        self._chunks += batch
        more = self._more
        self._more = asyncio.Event()
        more.set()


class MappedChunks(Chunks):
    """Creates the chunks of a section anew for each download, from a mapped file or other memory that stays valid."""

    def __init__(self, section: int, content: Buffer, packer: Zstd | None) -> None:
        super().__init__(section, content.size)
        self._content = content
        self._packer = packer
        self._checksums: dict[int, int] = {}
        """Checksums of the chunks that have already been created, by number."""

    async def stream(self, start: int) -> AsyncIterator[Chunk]:
        for first in range(_chunks_in(start), self.count, BATCH):
            for number, chunk in enumerate(await asyncio.to_thread(self._read, first), first):
                self._checksums[number] = chunk.checksum
                yield chunk

    async def checksums(self) -> AsyncIterator[int]:
        """Yield the checksum of each chunk. Reads the batches in which one is not known."""
        for number in range(self.count):
            if number not in self._checksums:
                chunks = await asyncio.to_thread(self._read, number)
                self._checksums |= {at: chunk.checksum for at, chunk in enumerate(chunks, number)}
            yield self._checksums[number]

    def _read(self, first: int) -> list[Chunk]:
        chunks = _make(self.section, self._content, first, self._packer, bytes_of)
        start = first * CHUNK_BYTES
        release(self._content[start : start + len(chunks) * CHUNK_BYTES], written=False)
        return chunks


class MemoryChunks(Chunks):
    """Creates the uncompressed chunks of a section in memory anew for each download.

    The event loop does that itself, because handing a chunk to a thread would cost as much as copying it. After
    `retire`, all that needs the content raises RetiredError, so that a stalled download cannot keep it in memory.
    """

    def __init__(self, section: int, content: Buffer) -> None:
        super().__init__(section, content.size)
        self._content: Buffer | None = content
        self._checksums: dict[int, int] = {}

    async def stream(self, start: int) -> AsyncIterator[Chunk]:
        for number in range(_chunks_in(start), self.count):
            yield _framed(self.section, number * CHUNK_BYTES, self._block(number), self._checksum_of(number))

    async def checksums(self) -> AsyncIterator[int]:
        for number in range(self.count):
            if number not in self._checksums:
                await asyncio.sleep(0)  # Hashing a whole model would block the event loop.
            yield self._checksum_of(number)

    def retire(self) -> None:
        self._content = None

    def _checksum_of(self, number: int) -> int:
        if number not in self._checksums:
            self._checksums[number] = frames.checksum(self._block(number))
        return self._checksums[number]

    def _block(self, number: int) -> memoryview:
        if self._content is None:
            raise RetiredError("the model is not kept in memory any more; go on")
        return self._content[number * CHUNK_BYTES : (number + 1) * CHUNK_BYTES].data


def chunks_of(section: int, content: Buffer, packer: Zstd | None = None, join: Join = bytes_of) -> Chunks:
    """The chunks of an encoded section, compressed if there is a packer. Call it on an event loop."""
    if is_mapped(content):
        return MappedChunks(section, content, packer)
    # Compressing a model, or copying it to shared memory, costs too much to repeat it for each learner.
    if content.size >= LARGE_MODEL_BYTES and packer is None and join is bytes_of:
        return MemoryChunks(section, content)
    return KeptChunks(section, content, packer, join)


def _chunks_in(nbytes: int) -> int:
    """Return the number of chunks that hold this many bytes."""
    return (nbytes + CHUNK_BYTES - 1) // CHUNK_BYTES


def _make(section: int, content: Buffer, first: int, packer: Zstd | None, join: Join) -> list[Chunk]:
    """Frame up to BATCH chunks of a section, starting with number `first`."""
    chunks = []
    start = first * CHUNK_BYTES
    stop = min(content.size, (first + BATCH) * CHUNK_BYTES)
    for offset in range(start, stop, CHUNK_BYTES):
        data = content[offset : offset + CHUNK_BYTES].data
        chunks.append(_framed(section, offset, data, frames.checksum(data), packer, join))
    return chunks


def _framed(
    section: int, offset: int, data: memoryview, checksum: int, packer: Zstd | None = None, join: Join = bytes_of
) -> Chunk:
    packed = packer.pack(data) if packer is not None else None
    payload: memoryview | bytes = data if packed is None else packed
    head = frames.chunk_head(section, offset, checksum, len(payload), packed is not None)
    return Chunk(join((head, payload)), len(payload), checksum)
