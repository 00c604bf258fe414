"""Reads and writes safetensors files in pieces, without a second copy of the tensors in memory.

The format: 8 bytes with the length of the header, a JSON header with each tensor's dtype, shape and position, and the
tensors' bytes without gaps (github.com/huggingface/safetensors, "Format"). The same tensors in the same order always
produce the same file, so its checksum shows whether two sides have the same tensors.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, BinaryIO

import numpy as np
from numpy.typing import NDArray

from metisfl.wire.layout import Buffer, TensorSpec, numpy_dtype

DTYPES = {
    "float16": "F16",
    "bfloat16": "BF16",
    "float32": "F32",
    "float64": "F64",
    "int8": "I8",
    "int16": "I16",
    "int32": "I32",
    "int64": "I64",
    "uint8": "U8",
    "bool": "BOOL",
}
"""Names of the dtypes in this format, for all dtypes that models may have."""

_NAMES = {short: name for name, short in DTYPES.items()}

RESERVED_NAME = "__metadata__"
"""Not allowed as the name of a tensor, because the header has metadata under this key."""

MAX_HEADER_BYTES = 100_000_000
"""Limit of the format."""

PIECE_BYTES = 16 << 20


@dataclass(frozen=True)
class Location:
    """The position of a tensor in a file."""

    tensor: TensorSpec
    """`dtype` is the format's own name if models cannot have this dtype."""
    start: int
    nbytes: int


@dataclass(frozen=True)
class Header:
    """The header of a file. `data`: offset of the tensors' bytes."""

    locations: Mapping[str, Location]
    metadata: Mapping[str, str]
    data: int


def content(tensors: Mapping[str, NDArray[Any]], metadata: Mapping[str, str]) -> Iterator[Buffer]:
    """A file with these contiguous arrays, in pieces: its header, then views of the arrays."""
    specs = [TensorSpec(name, array.dtype.name, array.shape) for name, array in tensors.items()]
    ordered = widest_first(specs)
    yield np.frombuffer(header(ordered, metadata), np.uint8)
    for spec in ordered:
        yield from pieces(tensors[spec.name])


def widest_first(tensors: Iterable[TensorSpec]) -> list[TensorSpec]:
    """In an order in which all tensors are aligned for readers that map the file."""
    return sorted(tensors, key=lambda tensor: -numpy_dtype(tensor.dtype).itemsize)


def nbytes_of(tensor: TensorSpec) -> int:
    return tensor.elements * numpy_dtype(tensor.dtype).itemsize


def header(tensors: Iterable[TensorSpec], metadata: Mapping[str, str]) -> bytes:
    """The header of a file with these tensors in this order."""
    document: dict[str, Any] = {RESERVED_NAME: dict(metadata)}
    start = 0
    for tensor in tensors:
        stop = start + nbytes_of(tensor)
        document[tensor.name] = {
            "dtype": DTYPES[tensor.dtype],
            "shape": tensor.shape,
            "data_offsets": (start, stop),
        }
        start = stop
    text = json.dumps(document, separators=(",", ":")).encode()
    text += b" " * (-len(text) % 8)
    return len(text).to_bytes(8, "little") + text


def read_header(file: BinaryIO) -> Header:
    """Raises ValueError if the header is invalid. Does not check whether the file is complete."""
    file.seek(0)
    length = int.from_bytes(file.read(8), "little")
    if length > MAX_HEADER_BYTES:
        raise ValueError(f"a header of {length} bytes is not a safetensors header")
    document = json.loads(file.read(length))
    data = 8 + length
    try:
        metadata = document.pop(RESERVED_NAME, {})
        locations = {name: _location(name, entry, data) for name, entry in document.items()}
    except (AttributeError, KeyError, TypeError) as error:
        raise ValueError(f"not a safetensors header: {type(error).__name__}: {error}") from error
    return Header(locations, metadata, data)


def mapped(file: BinaryIO) -> dict[str, NDArray[Any]]:
    """The tensors of an open file, as read-only memory maps. The file may be removed, and only tensors that are read
    use memory. Raises ValueError if the file is incomplete."""
    found = read_header(file)
    whole = np.memmap(file, np.uint8, "r") if found.locations else np.zeros(0, np.uint8)
    tensors = {}
    for name, location in found.locations.items():
        part = whole[location.start : location.start + location.nbytes]
        if part.size != location.nbytes:
            raise ValueError(f"the file ends within tensor '{name}'")
        # Copied only if the dtype needs an alignment that the file does not have.
        tensors[name] = np.asarray(part).view(numpy_dtype(location.tensor.dtype)).reshape(location.tensor.shape)
    return tensors


def pieces(tensor: NDArray[Any]) -> Iterator[Buffer]:
    """The bytes of a tensor, as views of at most PIECE_BYTES."""
    whole: Buffer = tensor.reshape(-1).view(np.uint8)
    for start in range(0, whole.size, PIECE_BYTES):
        yield whole[start : start + PIECE_BYTES]


def _location(name: str, entry: Mapping[str, Any], data: int) -> Location:
    start, stop = entry["data_offsets"]
    tensor = TensorSpec(name, _NAMES.get(entry["dtype"], str(entry["dtype"])), tuple(entry["shape"]))
    if tensor.dtype in DTYPES and not (0 <= start <= stop and stop - start == nbytes_of(tensor)):
        raise ValueError(f"tensor '{name}' is {tensor}, which does not take the bytes from {start} to {stop}")
    return Location(tensor, data + start, stop - start)
