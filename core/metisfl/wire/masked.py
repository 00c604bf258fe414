"""The format of masked updates: one vector of 32-bit integers.

It contains the values of all tensors in the order of the model's segments. They are unsigned and wrap at 2³²
(`metisfl.secure_aggregation`). The section declares them as int32, which models may have; the bytes are the same.
"""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
from numpy.typing import NDArray

from metisfl.secure_aggregation.fixed_point import PIECES
from metisfl.wire.layout import Buffer, Layout, Segment, TensorSpec, is_float

_NAME = "masked"


def masked_layout(model: Layout) -> Layout:
    """The layout of a model's masked update."""
    return Layout((TensorSpec(_NAME, "int32", (masked_words(model),)),))


def masked_words(model: Layout) -> int:
    """The length of the vector."""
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
