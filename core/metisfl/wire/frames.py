"""Reads and writes the messages of the two model streams without copying payloads through protobuf.

`UploadRequest` and `DownloadResponse` have the same structure: header = 1, finish = 2, chunk = 3. Chunks are by far the
most frequent messages, and consist almost entirely of payload, so they are handled separately: the payload is a view of
the received buffer, and a chunk for many learners is serialised once. On the wire, the messages are plain protobuf
(encoding: protobuf.dev/programming-guides/encoding), so any generated client can be used. Chunks with another field
order, or with fields of a later version, are parsed by protobuf.

A section is divided into blocks of CHUNK_BYTES, the last of which may be shorter, and each is sent as one chunk. The
checksum of the section is computed from the checksums of its blocks, so that each byte is hashed only once. Blocks can
be compressed separately. Offsets and checksums refer to the uncompressed data.

With codec Float32, a byte is copied in these steps. Those in brackets happen inside grpcio and the kernel.

    upload, learner       into the chunk's message [into gRPC's slices, into the socket]
    upload, controller    [out of the socket, into a growing buffer, into Python's bytes] into the staging slot
    fold                  none
    download, controller  into chunk messages, once for each version [into gRPC's slices and the socket, per learner]
    download, learner     [out of the socket, into a growing buffer, into Python's bytes] into the model's buffer

A transfer that is attached to another message is also copied into that message, and a learner copies it twice out of
its task.
"""

import struct
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, replace
from typing import Self

import numpy as np
import xxhash
from google.protobuf.message import DecodeError, Message
from numpy.typing import ArrayLike

from metisfl.proto.v1 import controller_pb2, model_pb2
from metisfl.wire.compression import CompressionError, Zstd, unpack
from metisfl.wire.limits import CHUNK_BYTES

# In protobuf, a field's tag is its number, followed by three bits for its wire type.
_VARINT = 0
_EIGHT_BYTES = 1
_LENGTH_DELIMITED = 2

# The fields of a stream message.
_HEADER_TAG = 1 << 3 | _LENGTH_DELIMITED
_CHUNK_TAG = 3 << 3 | _LENGTH_DELIMITED
_ATTACHED_TAG = 4 << 3 | _LENGTH_DELIMITED

# The fields of a chunk.
_SECTION_TAG = 1 << 3 | _VARINT
_OFFSET_TAG = 2 << 3 | _VARINT
_CHECKSUM_TAG = 3 << 3 | _EIGHT_BYTES
_COMPRESSION_TAG = 4 << 3 | _VARINT
_DATA_TAG = 15 << 3 | _LENGTH_DELIMITED

_FIXED64 = struct.Struct("<Q")

_MAX_DETACHED = 8
"""The most attached messages that `detach` reads. A valid upload has fewer, and millions of empty ones must not keep a
loop in Python busy."""


class FrameError(ValueError):
    """A message has invalid bytes, or a chunk's checksum does not match its data.

    A decoder *returns* this error, because both sides would only see an exception in a deserialiser as "internal".
    """


@dataclass(frozen=True)
class ChunkFrame:
    """A received chunk. `data` is a view of its message, or of the uncompressed data."""

    section: int
    offset: int
    data: memoryview
    checksum: int
    packed: int | None = None
    """Size of the payload on the wire, if it was compressed."""
    verified: bool = True
    """False if the decoder has left it to the receiver to call `verify`."""

    def verify(self) -> None:
        """Check the data against the checksum, unless the decoder has done so.

        Raises FrameError if they do not match.
        """
        if not self.verified and checksum(self.data) != self.checksum:
            raise FrameError(f"the chunk at offset {self.offset} of section {self.section} does not match its checksum")

    @property
    def payload(self) -> int:
        """Size of the payload on the wire."""
        return len(self.data) if self.packed is None else self.packed


@dataclass(frozen=True)
class PackedChunk:
    """A received chunk that is still compressed. `data` is a view of its message."""

    section: int
    offset: int
    data: memoryview
    checksum: int
    """Checksum of the uncompressed data."""

    def unpacked(self) -> ChunkFrame:
        """Decompress the chunk. This takes milliseconds, so call it in a thread. Raises FrameError."""
        try:
            data = unpack(self.data)
        except CompressionError as error:
            raise FrameError(f"not a chunk: {error}") from error
        return _verified(ChunkFrame(self.section, self.offset, data, self.checksum, len(self.data), verified=False))


Chunk = ChunkFrame | PackedChunk


def checksum(data: bytes | memoryview) -> int:
    """XXH3-64 of a chunk's data."""
    return xxhash.xxh3_64_intdigest(data)


def section_checksum(content: memoryview) -> int:
    """A section's checksum from its content."""
    return combined_checksum(
        checksum(content[offset : offset + CHUNK_BYTES]) for offset in range(0, len(content), CHUNK_BYTES)
    )


def array_checksum(array: ArrayLike) -> int:
    """A checksum of an array's values, in any memory order."""
    return section_checksum(np.ascontiguousarray(array).reshape(-1).view(np.uint8).data)


def combined_checksum(checksums: Iterable[int]) -> int:
    """XXH3-64 of the checksums of a section's blocks, 8 bytes each, little-endian."""
    blocks = xxhash.xxh3_64()
    for each in checksums:
        blocks.update(each.to_bytes(8, "little"))
    return blocks.intdigest()


def is_border(offset: int, nbytes: int) -> bool:
    """Whether a section of `nbytes` bytes can be resumed at this offset: at the start of a chunk, or at the end."""
    return offset == nbytes or (offset < nbytes and offset % CHUNK_BYTES == 0)


def encode_chunk(section: int, offset: int, data: memoryview, packer: Zstd | None = None) -> bytes:
    """Return the complete stream message for one chunk. Building it is the only time that the payload is copied."""
    packed = packer.pack(data) if packer is not None else None
    payload = data if packed is None else packed
    head = chunk_head(section, offset, checksum(data), len(payload), packed=packed is not None)
    return b"".join((head, payload))


def chunk_head(section: int, offset: int, block_checksum: int, payload: int, packed: bool = False) -> bytes:
    """The part of a chunk's message before the payload. `payload`: its size."""
    compression = model_pb2.COMPRESSION_ZSTD if packed else model_pb2.COMPRESSION_NONE
    chunk = model_pb2.Chunk(section=section, offset=offset, checksum=block_checksum, compression=compression)
    head = chunk.SerializeToString() + bytes((_DATA_TAG,)) + _varint(payload)
    return bytes((_CHUNK_TAG,)) + _varint(len(head) + payload) + head


def encode_section(section: int, content: memoryview, start: int = 0, packer: Zstd | None = None) -> Iterator[bytes]:
    """All chunk messages of an encoded section from byte `start` on, which is the start of a block or the end."""
    for offset in range(start, len(content), CHUNK_BYTES):
        yield encode_chunk(section, offset, content[offset : offset + CHUNK_BYTES], packer)


def decoder[M: (controller_pb2.UploadRequest, controller_pb2.DownloadResponse)](
    message: type[M], *, verify: bool = True
) -> Callable[[bytes | memoryview], M | Chunk | FrameError]:
    """A deserialiser for a stream message. It returns a ChunkFrame or PackedChunk for chunks, the protobuf message for
    others, and a FrameError for invalid bytes and, with `verify`, for chunks with a wrong checksum."""

    def decode(wire: bytes | memoryview) -> M | Chunk | FrameError:
        try:
            chunk = _read_chunk(memoryview(wire))
            if chunk is None:
                parsed = message.FromString(bytes(wire))
                if not parsed.HasField("chunk"):
                    return parsed
                part = parsed.chunk
                chunk = _received(part.section, part.offset, part.checksum, part.compression, memoryview(part.data))
            if verify and isinstance(chunk, ChunkFrame):
                return _verified(chunk)
            return chunk
        except FrameError as error:
            return error
        except DecodeError as error:
            return FrameError(f"not a {message.DESCRIPTOR.name}: {error}")

    return decode


def encode(message: Message | bytes) -> bytes:
    """The serialiser of streams with models. Messages with a payload are already bytes, and others are protobuf."""
    return message if isinstance(message, bytes) else message.SerializeToString()


def attachment(field: int, messages: Iterable[bytes]) -> list[bytes]:
    """The pieces to append to a serialised message so that it has these `messages` in a field of type `repeated bytes`.
    Setting the field in protobuf would copy them twice more."""
    tag = _varint(field << 3 | _LENGTH_DELIMITED)
    pieces = []
    for message in messages:
        pieces += [tag + _varint(len(message)), message]
    return pieces


class Attached[M: (controller_pb2.UploadRequest, controller_pb2.DownloadResponse)]:
    """The messages of a transfer that are attached to another message, as if they arrived on a stream."""

    def __init__(self, message: type[M], attached: Iterable[bytes | memoryview], *, verify: bool = True) -> None:
        self._decode: Callable[[bytes | memoryview], M | Chunk | FrameError] = decoder(message, verify=verify)
        self._unread = deque(attached)
        """The messages that have not been read. Each is freed once it is read, so that the next transfer can use its
        memory while that is still cached."""

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> M | Chunk | FrameError:
        if not self._unread:
            raise StopAsyncIteration
        return self._decode(self._unread.popleft())


@dataclass(frozen=True)
class WholeUpload:
    """A header with the messages that were attached to it."""

    header: controller_pb2.UploadHeader
    attached: Attached[controller_pb2.UploadRequest]


_decode_request = decoder(controller_pb2.UploadRequest, verify=False)


def decode_upload(wire: bytes) -> controller_pb2.UploadRequest | WholeUpload | Chunk | FrameError:
    """The deserialiser of Upload streams. The receiver verifies the chunks, because it may do that in a thread."""
    rest, attached = detach(memoryview(wire))
    message = _decode_request(rest)
    if not isinstance(message, controller_pb2.UploadRequest) or not message.HasField("header"):
        return message
    if messages := attached or message.attached:
        return WholeUpload(message.header, Attached(controller_pb2.UploadRequest, messages, verify=False))
    return message


def detach(wire: memoryview) -> tuple[memoryview, list[memoryview]]:
    """Split an UploadRequest into its header's field and its attached messages, which protobuf would copy twice. A
    message with another structure is returned whole."""
    if wire[:1] != bytes((_HEADER_TAG,)):
        return wire, []

    # Each field is a tag of one byte, a length, and that many bytes. The header comes first.
    attached: list[memoryview] = []
    try:
        length, start = _read_varint(wire, 1)
        header_end = end = start + length
        while end < len(wire) and wire[end] == _ATTACHED_TAG and len(attached) < _MAX_DETACHED:
            length, start = _read_varint(wire, end + 1)
            end = start + length
            attached.append(wire[start:end])
    except IndexError:
        return wire, []

    if end != len(wire):
        return wire, []
    return wire[:header_end], attached


def _read_chunk(wire: memoryview) -> Chunk | None:
    """Parse a chunk without copying its payload. Returns None for another message, and for a chunk with another
    structure than that of `encode_chunk`. Raises FrameError."""
    if wire[:1] != bytes((_CHUNK_TAG,)):
        return None

    # Read the fields of the protobuf message up to the payload, which must be the last one.
    section = offset = block_checksum = compression = 0
    try:
        length, position = _read_varint(wire, 1)
        end = position + length
        while (tag := wire[position]) != _DATA_TAG:
            position += 1
            if tag == _SECTION_TAG:
                section, position = _read_varint(wire, position)
            elif tag == _OFFSET_TAG:
                offset, position = _read_varint(wire, position)
            elif tag == _CHECKSUM_TAG:
                (block_checksum,) = _FIXED64.unpack_from(wire, position)
                position += _FIXED64.size
            elif tag == _COMPRESSION_TAG:
                compression, position = _read_varint(wire, position)
            else:
                return None
        payload_size, payload_start = _read_varint(wire, position + 1)
    except IndexError, struct.error:
        return None

    if not payload_start + payload_size == end == len(wire):
        return None
    return _received(section, offset, block_checksum, compression, wire[payload_start:])


def _received(section: int, offset: int, block_checksum: int, compression: int, data: memoryview) -> Chunk:
    """Build a chunk from the fields of its message. Raises FrameError for an unknown compression."""
    if compression == model_pb2.COMPRESSION_ZSTD:
        return PackedChunk(section, offset, data, block_checksum)
    if compression != model_pb2.COMPRESSION_NONE:
        raise FrameError(f"a chunk has compression {compression}, which is unknown")
    return ChunkFrame(section, offset, data, block_checksum, verified=False)


def _verified(chunk: ChunkFrame) -> ChunkFrame:
    chunk.verify()
    return replace(chunk, verified=True)


def _varint(value: int) -> bytes:
    out = bytearray()
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)


def _read_varint(buffer: memoryview, position: int) -> tuple[int, int]:
    """Decode the protobuf varint at `position`, and return its value and the position after it.

    Raises IndexError if it does not end within nine bytes, which contain 63 bits.
    """
    value = shift = 0
    while shift < 63:
        byte: int = buffer[position]
        position += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value, position
        shift += 7
    raise IndexError("a longer number")
