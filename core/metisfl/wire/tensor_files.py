"""Reads and writes safetensors files in pieces, without a second copy of the tensors in memory.

The format: 8 bytes with the length of the header, a JSON header with each tensor's dtype, shape and position, and the
tensors' bytes without gaps (github.com/huggingface/safetensors, "Format"). The same tensors in the same order always
produce the same file, so its checksum shows whether two sides have the same tensors.
"""

import json
from collections.abc import Container, Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any, BinaryIO

import numpy as np
from numpy.typing import NDArray

from metisfl.wire.layout import Buffer, TensorSpec, numpy_dtype
from metisfl.wire.limits import MAX_DIMENSIONS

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

MAX_HEADER_BYTES = 16 << 20
MAX_HEADER_VALUES = 1_000_000
"""The most values in a header, which is enough for the largest layout. The format allows 100 MB, which can take
gigabytes as Python objects."""

_OTHER_FILES = {
    b'"weight_map"': "it is the index of a sharded model, which only spec.initialModel takes, as a file named "
    "model.safetensors.index.json",
    b"git-lfs": "it is a pointer of Git LFS: get the file with `git lfs pull`",
    b"<!doctype html": "it is a web page: use the file's own address, on Hugging Face with /resolve/ for /blob/",
    b"pk\x03\x04": "it is a zip file, as torch.save writes: save the tensors with safetensors.torch.save_file",
}
"""Advice on files that are mistaken for a model, by what their beginning contains, in lower case."""

PIECE_BYTES = 16 << 20


@dataclass(frozen=True)
class TensorLocation:
    """The position of a tensor in a file."""

    tensor: TensorSpec
    """The tensor's description. Its `dtype` is the format's own name if models cannot have this dtype."""
    start: int
    nbytes: int


@dataclass(frozen=True)
class Header:
    """The header of a file. `data`: offset of the tensors' bytes."""

    locations: Mapping[str, TensorLocation]
    metadata: Mapping[str, str]
    data: int


def content(tensors: Mapping[str, NDArray[Any]], metadata: Mapping[str, str]) -> Iterator[Buffer]:
    """Yield the bytes of a safetensors file with these contiguous arrays: first its header, and then views of the
    arrays.
    """
    specs = [TensorSpec(name, array.dtype.name, array.shape) for name, array in tensors.items()]
    ordered = widest_first(specs)
    yield np.frombuffer(header(ordered, metadata), np.uint8)
    for spec in ordered:
        yield from pieces(tensors[spec.name])


def widest_first(tensors: Iterable[TensorSpec]) -> list[TensorSpec]:
    """Sort tensors by the size of their dtype, so that all of them are aligned for readers that map the file."""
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
    """Read a file's header. Raises ValueError if it is invalid. Does not check whether the file is complete."""
    document = _read_json(file)
    data = file.tell()
    try:
        metadata = document.pop(RESERVED_NAME, {})
        locations = {name: _location(name, entry, data) for name, entry in document.items()}
    except (AttributeError, KeyError, TypeError) as error:
        raise ValueError(f"not a safetensors header: {type(error).__name__}: {error}") from error
    return Header(locations, metadata, data)


def _read_json(file: BinaryIO) -> Any:
    """Read and parse a file's JSON header.

    Raises ValueError if it is too large or invalid, with advice if the file is of a kind that is often mistaken for a
    model.
    """
    file.seek(0)
    length_bytes = file.read(8)
    length = int.from_bytes(length_bytes, "little")
    if length > MAX_HEADER_BYTES:
        beginning = (length_bytes + file.read(4096)).lower()
        for mark, advice in _OTHER_FILES.items():
            if mark in beginning:
                raise ValueError(advice)
        raise ValueError(f"a header of {length} bytes, where at most {MAX_HEADER_BYTES >> 20} MiB are allowed")

    text = file.read(length)
    if len(length_bytes) + len(text) < 8 + length:
        raise ValueError("the file ends within its header")
    # An upper bound that needs no parsing: each entry of a list or object follows one of these characters.
    if sum(text.count(mark) for mark in b",[{") > MAX_HEADER_VALUES:
        raise ValueError(f"the header has more than {MAX_HEADER_VALUES} values")
    try:
        return json.loads(text)
    except RecursionError:
        raise ValueError("the header is nested too deeply") from None


def mapped(file: BinaryIO, only: Container[str] | None = None) -> dict[str, NDArray[Any]]:
    """Return the tensors of an open file, as read-only memory maps.

    The file may be removed, and only tensors that are read use memory. `only`: the names to return, by default all.
    Raises ValueError if the file is incomplete.
    """
    file_header = read_header(file)
    file_bytes = np.memmap(file, np.uint8, "r") if file_header.locations else np.zeros(0, np.uint8)
    tensors = {}
    for name, location in file_header.locations.items():
        if only is not None and name not in only:
            continue
        part = file_bytes[location.start : location.start + location.nbytes]
        if part.size != location.nbytes:
            raise ValueError(f"the file ends within tensor '{name}'")
        # This is a view and never a copy, so it may be unaligned if the file does not align its tensors.
        tensors[name] = np.asarray(part).view(numpy_dtype(location.tensor.dtype)).reshape(location.tensor.shape)
    return tensors


def pieces(tensor: NDArray[Any]) -> Iterator[Buffer]:
    """The bytes of a tensor, as views of at most PIECE_BYTES."""
    whole: Buffer = tensor.reshape(-1).view(np.uint8)
    for start in range(0, whole.size, PIECE_BYTES):
        yield whole[start : start + PIECE_BYTES]


def _location(name: str, entry: Mapping[str, Any], data: int) -> TensorLocation:
    """Return where a tensor is in its file, from its entry in the header. Raises ValueError if the entry is invalid.

    `data` is the position in the file from which the entry's offsets count.
    """
    start, stop = entry["data_offsets"]
    numbers = (start, stop, *entry["shape"][: MAX_DIMENSIONS + 1])
    are_valid = (type(number) is int and 0 <= number < 2**63 for number in numbers)
    if len(entry["shape"]) > MAX_DIMENSIONS or not all(are_valid):
        raise ValueError(f"tensor {name[:100]!r} has an invalid shape or offsets")

    tensor = TensorSpec(name, _NAMES.get(entry["dtype"], str(entry["dtype"])), tuple(entry["shape"]))
    if tensor.dtype in DTYPES and stop - start != nbytes_of(tensor):
        description = f"{tensor.dtype}{list(tensor.shape)}"
        raise ValueError(
            f"tensor {name[:100]!r} is {description}, which does not take the bytes from {start} to {stop}"
        )
    return TensorLocation(tensor, data + start, stop - start)
