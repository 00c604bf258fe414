"""The format of masked updates: one vector of 32-bit integers.

It contains the values of all tensors in the order of the model's segments. They are unsigned and wrap at 2³²
(`metisfl.secure_aggregation`). The section declares them as int32, which models may have; the bytes are the same.

If the roster has shifts, the vector is packed (`metisfl.secure_aggregation.packing`), and its length depends on them.
"""

from collections.abc import Iterator

import numpy as np
from numpy.typing import NDArray

from metisfl.secure_aggregation.fixed_point import PIECES
from metisfl.secure_aggregation.packing import Packing, Shifts
from metisfl.wire.codecs import Codec, Encoding
from metisfl.wire.layout import Buffer, Layout, Segment, TensorSpec, is_float, numpy_dtype
from metisfl.wire.sections import Sections

_NAME = "masked"


def masked_sections(model: Layout, packing: Packing | None = None) -> Sections:
    """The sections of a model's masked update."""
    words = masked_words(model) if packing is None else packing.words
    return Sections.of(Encoding(Layout((TensorSpec(_NAME, "int32", (words,)),)), Codec.FLOAT32, updates=True))


def packing_of(model: Layout, shifts: Shifts, session: str) -> Packing | None:
    """How a model's masked update is packed; None without shifts. Raises SecureAggregationError if the shifts do not
    fit the model."""
    return Packing(masked_words(model), quantised_tensors(model), shifts, session) if shifts else None


def quantised_tensors(model: Layout) -> list[slice]:
    """The position of each trained tensor in the vector, in ascending order."""
    positions = []
    for segment, part in masked_parts(model):
        if not is_quantised(segment):
            continue
        start = part.start
        for tensor in model.tensors:
            if tensor.trainable and numpy_dtype(tensor.dtype) == segment.dtype:
                positions.append(slice(start, start + tensor.elements))
                start += tensor.elements
    return positions


def masked_words(model: Layout) -> int:
    """The length of the vector, unless it is packed."""
    return sum(map(_words, model.segments))


def is_quantised(segment: Segment) -> bool:
    """Whether the segment's changes are clipped and quantised. Other segments, such as running means and counters, are
    sent whole, in fixed point."""
    return segment.trainable and is_float(segment.dtype)


def masked_values(section: Buffer) -> NDArray[np.uint32]:
    """The vector in a masked section's bytes."""
    return section.view(np.uint32)


def masked_parts(model: Layout) -> Iterator[tuple[Segment, slice]]:
    """Each segment of the model, and the position of its words in the vector."""
    start = 0
    for segment in model.segments:
        yield segment, slice(start, start + _words(segment))
        start += _words(segment)


def _words(segment: Segment) -> int:
    return segment.elements * (1 if is_quantised(segment) else PIECES)
