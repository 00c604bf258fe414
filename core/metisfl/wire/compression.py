"""Optional compression with Zstandard. Each chunk is compressed separately, so that transfers can still be resumed at
any chunk."""

from compression import zstd
from dataclasses import dataclass
from enum import StrEnum

from metisfl.proto.v1 import model_pb2
from metisfl.wire.limits import CHUNK_BYTES

_WINDOW_LOG = CHUNK_BYTES.bit_length() - 1


class Compression(StrEnum):
    """The values of `spec.transport.compression.type`."""

    NONE = "None"
    ZSTD = "Zstd"

    @property
    def number(self) -> model_pb2.Compression.ValueType:
        """The compression in messages."""
        return model_pb2.COMPRESSION_ZSTD if self is Compression.ZSTD else model_pb2.COMPRESSION_NONE


class CompressionError(ValueError):
    """The data is not a valid compressed chunk."""


@dataclass(frozen=True)
class Zstd:
    """Compresses chunks. `level`: 1 … 19; higher levels are slower and compress better."""

    level: int

    def pack(self, data: memoryview) -> bytes | None:
        """`data` as a frame that contains its size, or None if compression does not make it smaller."""
        packed = zstd.compress(data, self.level)
        return packed if len(packed) < len(data) else None


def unpack(data: memoryview) -> memoryview:
    """The data that `Zstd.pack` has compressed. Raises CompressionError for invalid data, and before allocating memory
    for data that are larger than a chunk."""
    try:
        size = zstd.get_frame_info(data).decompressed_size
        if size is None:
            raise CompressionError("its Zstandard frame has no content size, which model.proto requires")
        if size > CHUNK_BYTES:
            raise CompressionError(f"a compressed chunk of {size} bytes; at most {CHUNK_BYTES} are allowed")
        unpacker = zstd.ZstdDecompressor(options={zstd.DecompressionParameter.window_log_max: _WINDOW_LOG})
        content = unpacker.decompress(data, max_length=size + 1)
    except zstd.ZstdError as error:
        raise CompressionError(f"not a compressed chunk: {error}") from error
    if not unpacker.eof or unpacker.unused_data:
        raise CompressionError("not a compressed chunk: it is not exactly one Zstandard frame")
    return memoryview(content)
