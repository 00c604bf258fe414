"""The layout of a model in memory: named tensors, grouped into segments of one flat buffer.

A *layout* is the ordered list of tensors that both sides agree on. Tensors with the same dtype and the same trainable
flag form a *segment*. Segments are ordered by their first tensor, and each starts at a multiple of 64 bytes. Tensors in
a segment have no gaps. Kernels and the wire protocol only use segments, so the number and sizes of tensors do not
matter, and no part is limited to 2 GiB.
"""

import hashlib
import json
import math
import sys
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from functools import cached_property, lru_cache
from typing import Any

import ml_dtypes
import numpy as np
from numpy.typing import NDArray

from metisfl.arithmetic import ceil_div
from metisfl.proto.v1 import model_pb2
from metisfl.text import shortened
from metisfl.wire.huge_pages import HUGE_PAGE, zeros_in_huge_pages
from metisfl.wire.limits import ALIGNMENT, MAX_DIMENSIONS, MAX_MODEL_BYTES, MAX_TENSOR_NAME, MAX_TENSORS

Buffer = NDArray[np.uint8]

_DTYPES: dict[str, model_pb2.DType.ValueType] = {
    "float16": model_pb2.DTYPE_FLOAT16,
    "float32": model_pb2.DTYPE_FLOAT32,
    "float64": model_pb2.DTYPE_FLOAT64,
    "int8": model_pb2.DTYPE_INT8,
    "int16": model_pb2.DTYPE_INT16,
    "int32": model_pb2.DTYPE_INT32,
    "int64": model_pb2.DTYPE_INT64,
    "uint8": model_pb2.DTYPE_UINT8,
    "bool": model_pb2.DTYPE_BOOL,
    "bfloat16": model_pb2.DTYPE_BFLOAT16,
}
_BFLOAT16 = np.dtype(ml_dtypes.bfloat16)
_DTYPE_NAMES = {number: name for name, number in _DTYPES.items()}

SIXTEEN_BITS = ("bfloat16", "float16")
"""The names of the floating-point dtypes with 16 bits."""


def numpy_dtype(name: str) -> np.dtype[Any]:
    """The NumPy dtype for the name of a tensor's dtype. bfloat16 comes from `ml_dtypes`."""
    return _BFLOAT16 if name == "bfloat16" else np.dtype(name)


@lru_cache
def _name_of(dtype: np.dtype[Any]) -> str:
    """The name of a dtype, with its byte order unless that is native. It is cached, because NumPy computes it anew."""
    return dtype.name if dtype.isnative else dtype.str


def is_float(dtype: np.dtype[Any]) -> bool:
    """Whether a dtype is floating-point. NumPy does not count bfloat16."""
    return dtype.kind == "f" or dtype == _BFLOAT16


class LayoutError(ValueError):
    """The model cannot be described, or has another layout than expected."""


@dataclass(frozen=True)
class TensorSpec:
    """One tensor. `dtype`: NumPy's name. `shape`: () for a scalar."""

    name: str
    dtype: str
    shape: tuple[int, ...]
    trainable: bool = True

    @property
    def elements(self) -> int:
        return math.prod(self.shape)

    def __str__(self) -> str:
        remark = "" if self.trainable else " (not trainable)"
        return f"{self.dtype}{list(self.shape)}{remark}"


@dataclass(frozen=True)
class Segment:
    """Consecutive elements with the same dtype. `offset`: in bytes from the start of the buffer."""

    dtype: np.dtype[np.generic]
    trainable: bool
    offset: int
    elements: int

    @property
    def nbytes(self) -> int:
        return self.elements * self.dtype.itemsize

    def of(self, buffer: Buffer) -> NDArray[np.generic]:
        """The elements of this segment, as a flat view of a model's buffer."""
        return buffer[self.offset : self.offset + self.nbytes].view(self.dtype)


@dataclass(frozen=True)
class Layout:
    """The ordered tensors of a model, and their positions in the flat buffer.

    Raises LayoutError for invalid models: no tensors, duplicate names, an unsupported dtype, or more than the limits in
    `metisfl.wire.limits`.
    """

    tensors: tuple[TensorSpec, ...]

    def __post_init__(self) -> None:
        _check_tensors(self.tensors)

    @classmethod
    def of(cls, arrays: Mapping[str, NDArray[np.generic]], frozen: Collection[str] = ()) -> Layout:
        """The layout of named arrays, in their order. Names in `frozen` are marked as not trainable."""
        unknown = set(frozen) - set(arrays)
        if unknown:
            raise LayoutError(f"not trainable, but not in the model: {sorted(unknown)}")
        tensors = tuple(
            (name, np.asarray(array).dtype, tuple(np.shape(array)), name not in frozen)
            for name, array in arrays.items()
        )
        return _layout_of(tensors)

    @cached_property
    def segments(self) -> tuple[Segment, ...]:
        elements: dict[tuple[str, bool], int] = {}
        for tensor in self.tensors:
            key = (tensor.dtype, tensor.trainable)
            elements[key] = elements.get(key, 0) + tensor.elements
        segments = []
        offset = 0
        for (dtype, trainable), count in elements.items():
            segment = Segment(numpy_dtype(dtype), trainable, offset, count)
            segments.append(segment)
            offset = aligned(offset + segment.nbytes)
        return tuple(segments)

    @cached_property
    def nbytes(self) -> int:
        """Size of the flat buffer, including gaps between segments."""
        last = self.segments[-1]
        return last.offset + last.nbytes

    @property
    def parameters(self) -> int:
        """Number of elements in all tensors."""
        return sum(segment.elements for segment in self.segments)

    @property
    def trains_16_bits(self) -> bool:
        """Whether a trainable tensor has a 16-bit floating-point dtype."""
        return any(segment.trainable and segment.dtype.name in SIXTEEN_BITS for segment in self.segments)

    @cached_property
    def digest(self) -> str:
        """SHA-256 of names, dtypes, shapes and flags, in order. Layouts with equal digests have interchangeable
        buffers."""
        # JSON quotes the names, so different layouts never have the same text.
        text = json.dumps([(t.name, t.dtype, t.shape, t.trainable) for t in self.tensors])
        return hashlib.sha256(text.encode()).hexdigest()

    def allocate(self) -> Buffer:
        """A zeroed buffer for this layout, aligned to 64 bytes."""
        return aligned_zeros(self.nbytes)

    def pack(
        self,
        arrays: Mapping[str, NDArray[np.generic]],
        into: Buffer | None = None,
        copy: Callable[[NDArray[Any], NDArray[Any]], object] = np.copyto,
    ) -> Buffer:
        """Copy arrays into a flat buffer, each with `copy(target, array)`. Raises LayoutError if they do not have this
        layout."""
        buffer = self.allocate() if into is None else into
        problems = []
        for name, view in self.views(buffer).items():
            array = arrays.get(name)
            if array is None:
                problems.append(f"tensor '{name}' is missing")
            elif array.dtype != view.dtype or array.shape != view.shape:
                problems.append(
                    f"tensor '{name}' is {array.dtype}{list(array.shape)}, expected {view.dtype}{list(view.shape)}"
                )
            else:
                copy(view, array)
        problems += [f"tensor '{name}' is not part of the model" for name in arrays if name not in self._places]
        if problems:
            raise LayoutError("; ".join(shortened(problems, 5)))
        return buffer

    def views(self, buffer: Buffer) -> dict[str, NDArray[np.generic]]:
        """Named tensors as views of a flat buffer; writing to them writes to the buffer."""
        if buffer.dtype != np.uint8 or buffer.size < self.nbytes:
            raise LayoutError(f"a buffer of {self.nbytes} bytes is needed, and {buffer.nbytes} were given")
        return {name: np.ndarray(shape, dtype, buffer, offset) for name, (shape, dtype, offset) in self._places.items()}

    @cached_property
    def _places(self) -> dict[str, tuple[tuple[int, ...], np.dtype[np.generic], int]]:
        """Shape, dtype and byte offset of every tensor."""
        next_offsets = {(_name_of(segment.dtype), segment.trainable): segment.offset for segment in self.segments}
        places = {}
        for tensor in self.tensors:
            key = (tensor.dtype, tensor.trainable)
            dtype = numpy_dtype(tensor.dtype)
            places[tensor.name] = (tensor.shape, dtype, next_offsets[key])
            next_offsets[key] += tensor.elements * dtype.itemsize
        return places

    def tensor_at(self, segment: Segment, element: int) -> str:
        """The name of the tensor that contains an element of a segment."""
        for tensor in self.tensors:
            if numpy_dtype(tensor.dtype) == segment.dtype and tensor.trainable == segment.trainable:
                if element < tensor.elements:
                    return tensor.name
                element -= tensor.elements
        raise IndexError(f"a segment of {segment.elements} elements has no element {element}")

    def difference(self, other: Layout, limit: int = 5) -> list[str]:
        """How `other` differs from this layout, with one line for each tensor, at most `limit` lines; empty if they are
        equal."""
        if self.digest == other.digest:
            return []
        mine = {tensor.name: tensor for tensor in self.tensors}
        theirs = {tensor.name: tensor for tensor in other.tensors}
        lines = [f"tensor '{name}' is missing" for name in mine if name not in theirs]
        lines += [f"tensor '{name}' is unknown" for name in theirs if name not in mine]
        lines += [
            f"tensor '{name}' is {theirs[name]}, expected {tensor}"
            for name, tensor in mine.items()
            if name in theirs and theirs[name] != tensor
        ]
        if not lines and self != other:
            lines = ["the tensors are the same, in another order"]
        return shortened(lines, limit)

    def to_proto(self) -> model_pb2.Layout:
        tensors = [
            model_pb2.Tensor(name=each.name, dtype=_DTYPES[each.dtype], shape=each.shape, trainable=each.trainable)
            for each in self.tensors
        ]
        return model_pb2.Layout(tensors=tensors)

    def is_described_by(self, message: model_pb2.Layout) -> bool:
        """Whether a peer's message describes this layout. This is much faster than parsing it, and thousands of
        learners may send the same."""
        return message.SerializeToString(deterministic=True) == self._serialised

    @cached_property
    def _serialised(self) -> bytes:
        return self.to_proto().SerializeToString(deterministic=True)

    @classmethod
    def from_proto(cls, message: model_pb2.Layout) -> Layout:
        """Read a layout from a message. Raises LayoutError if the message is invalid."""
        if len(message.tensors) > MAX_TENSORS:
            raise LayoutError(f"{len(message.tensors)} tensors, at most {MAX_TENSORS} are allowed")
        tensors = []
        for tensor in message.tensors:
            dtype = _DTYPE_NAMES.get(tensor.dtype, f"dtype {tensor.dtype}")
            tensors.append(TensorSpec(tensor.name, dtype, tuple(tensor.shape), tensor.trainable))
        return cls(tuple(tensors))


@lru_cache(maxsize=4)
def _layout_of(tensors: tuple[tuple[str, np.dtype[Any], tuple[int, ...], bool], ...]) -> Layout:
    """Build a layout, or reuse an equal one with its cached properties. A simulation needs the same for each task."""
    return Layout(tuple(TensorSpec(name, _name_of(dtype), shape, flag) for name, dtype, shape, flag in tensors))


def aligned_zeros(nbytes: int) -> Buffer:
    """Zeroed bytes, aligned to 64 bytes. Pages are allocated when they are first written. Raises MemoryError."""
    if nbytes >= HUGE_PAGE and sys.platform == "linux":
        return zeros_in_huge_pages(nbytes)
    raw = np.zeros(nbytes + ALIGNMENT, dtype=np.uint8)
    start = -raw.ctypes.data % ALIGNMENT
    return raw[start : start + nbytes]


def aligned(offset: int) -> int:
    """Round an offset up to a multiple of 64 bytes."""
    return ceil_div(offset, ALIGNMENT) * ALIGNMENT


def _check_tensors(tensors: Iterable[TensorSpec]) -> None:
    """Check the tensors of a layout.

    Raises LayoutError if there are none, or for an invalid name, dtype, shape or size.
    """
    seen: set[str] = set()
    total = 0
    for tensor in tensors:
        if not 0 < len(tensor.name) <= MAX_TENSOR_NAME:
            raise LayoutError(f"a tensor's name must have 1 to {MAX_TENSOR_NAME} characters: '{tensor.name[:80]}'")
        if tensor.name in seen:
            raise LayoutError(f"two tensors are named '{tensor.name}'")
        seen.add(tensor.name)
        if tensor.dtype not in _DTYPES:
            raise LayoutError(f"tensor '{tensor.name}' has dtype {tensor.dtype}; supported: {', '.join(_DTYPES)}")
        if len(tensor.shape) > MAX_DIMENSIONS:
            raise LayoutError(f"tensor '{tensor.name}' has {len(tensor.shape)} dimensions, at most {MAX_DIMENSIONS}")
        itemsize = numpy_dtype(tensor.dtype).itemsize
        total += tensor.elements * itemsize
        # NumPy limits the other dimensions of an empty array as if it were not empty.
        extent = math.prod(max(1, side) for side in tensor.shape) * itemsize
        if max(total, extent) > MAX_MODEL_BYTES:
            raise LayoutError(f"the model has more than {MAX_MODEL_BYTES} bytes")
    if not seen:
        raise LayoutError("a model needs at least one tensor")
    if len(seen) > MAX_TENSORS:
        raise LayoutError(f"{len(seen)} tensors, at most {MAX_TENSORS} are allowed")
