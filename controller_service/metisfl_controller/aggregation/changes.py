"""The changes in an encoded upload as named arrays, for users' rules."""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.wire import narrowing
from metisfl.wire.codecs import Encoding
from metisfl.wire.held import planes_of
from metisfl.wire.layout import Buffer
from metisfl.wire.narrowing import BLOCK
from metisfl.wire.segments import EncodedSegment, Form

Array = NDArray[Any]


class TensorRange(NamedTuple):
    """A tensor is the elements `start` … `stop` (exclusive) of a segment."""

    encoded: EncodedSegment
    start: int
    stop: int
    shape: tuple[int, ...]

    @property
    def dtype(self) -> np.dtype[Any]:
        """The dtype in which the tensor's changes are computed.

        It is at least float32, because sums of 16-bit numbers would lose most of a small change.
        """
        return np.dtype(np.float64 if self.encoded.segment.dtype == np.float64 else np.float32)

    def of(self, model: Buffer) -> Array:
        """The tensor as a view of a model's flat buffer."""
        return self.encoded.segment.of(model)[self.start : self.stop].reshape(self.shape)


def trainable_ranges(encoding: Encoding) -> dict[str, TensorRange]:
    """Return where each trainable floating-point tensor lies in the segment of its dtype, in layout order."""
    segments = {encoded.segment.dtype.name: encoded for encoded in encoding.segments if encoded.differs}
    next_start = dict.fromkeys(segments, 0)
    ranges = {}
    for tensor in encoding.layout.tensors:
        if tensor.trainable and tensor.dtype in segments:
            start = next_start[tensor.dtype]
            stop = start + tensor.elements
            next_start[tensor.dtype] = stop
            ranges[tensor.name] = TensorRange(segments[tensor.dtype], start, stop, tensor.shape)
    return ranges


def read_only(array: Array) -> Array:
    view = array.view()
    view.flags.writeable = False
    return view


class Changes(Mapping[str, Array]):
    """A read-only mapping from tensor names to the changes that one learner has made to those tensors.

    A tensor is decoded each time it is accessed, so the updates of a round take no more memory than their uploads.
    """

    def __init__(self, ranges: Mapping[str, TensorRange], content: Buffer, base: Mapping[str, Array] | None) -> None:
        """Wrap an encoded upload. `base` is the model to subtract, or None if `content` is a difference."""
        self._ranges = ranges
        self._content = content
        self._base = base

    def __getitem__(self, name: str) -> Array:
        tensor = self._ranges[name]
        values = _decode_tensor(tensor, self._content)
        if self._base is not None:
            values = values - self._base[name].reshape(-1)
        return read_only(values.reshape(tensor.shape))

    def __iter__(self) -> Iterator[str]:
        return iter(self._ranges)

    def __len__(self) -> int:
        return len(self._ranges)


def _decode_tensor(tensor: TensorRange, content: Buffer) -> Array:
    """Decode one tensor to the shape (elements,). The result may be a view of `content`."""
    encoded, start, stop, _ = tensor
    values: Array
    match encoded.form:
        case Form.RAW:
            return encoded.raw(content)[start:stop].astype(tensor.dtype, copy=False)
        case Form.BFLOAT16:
            return np.asarray(encoded.halves(content)[start:stop].view(narrowing.BFLOAT16), tensor.dtype)
        case Form.FLOAT16:
            return encoded.halves(content)[start:stop].view(np.float16).astype(tensor.dtype)
        case Form.INT8:
            # Elements share a scale with their block, so decoding begins at the start of a block.
            first_block = start // BLOCK
            block_start = first_block * BLOCK
            values = np.empty(stop - block_start, tensor.dtype)
            narrowing.from_int8(encoded.codes(content)[block_start:stop], encoded.scales(content)[first_block:], values)
            return values[start - block_start :]
        case Form.INT4:
            block_start = start - start % BLOCK
            values = np.empty(stop - block_start, tensor.dtype)
            narrowing.from_int4(*planes_of(encoded, content, block_start, stop), values)
            return values[start - block_start :]
        case Form.TOPK:
            indices = encoded.indices(content)
            values = np.empty(stop - start, tensor.dtype)
            # The indices are sorted, so those of this tensor are next to each other.
            in_tensor = slice(*np.searchsorted(indices, [start, stop]))
            narrowing.from_topk(indices[in_tensor] - np.uint32(start), encoded.values(content)[in_tensor], values)
            return values
