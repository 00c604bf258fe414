"""Weighted sums of uploads, one flat float64 array for each segment of the layout."""

from collections.abc import Callable, Iterable, Sequence
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from metisfl.wire.layout import Buffer
from metisfl.wire.segments import EncodedSegment
from metisfl_controller.aggregation.kernels import kinds
from metisfl_controller.aggregation.kernels.folding import Source, finish, fold
from metisfl_controller.aggregation.mapped import is_mapped, tiles

_PIECE = 1 << 18
"""Number of elements whose magnitudes are compared together: 1 MiB of single precision."""

_NO_SUMS = np.empty(0)


class Term(NamedTuple):
    """A term of a weighted sum: weight · content."""

    content: Buffer
    weight: float


class SegmentSums:
    """Running sums of one segment, shape (elements,). Terms are added one after the other, in the given order. The
    result does not depend on how they are divided into calls."""

    def __init__(self, encoded: EncodedSegment, allocate: Callable[[int], Buffer]) -> None:
        """Prepare the sums for a segment that is `encoded` in this way in the terms."""
        self.encoded = encoded
        self._allocate = allocate
        self.empty = True
        """Whether the sums are 0, whatever their memory contains."""

    @cached_property
    def values(self) -> NDArray[np.float64]:
        """The sums. They are allocated on first use, as a mean of terms that come together needs none. Raises
        OSError."""
        return self._allocate(8 * self.encoded.segment.elements).view(np.float64)

    def add(self, terms: Sequence[Term], encoded: EncodedSegment | None = None) -> None:
        """Add terms to the sums. Several terms at once cost less than one at a time.

        Pass `encoded` if the segment has another encoding in these terms than in the others.
        """
        if not terms:
            return
        source, mapped_arrays = _source_and_mapped_arrays(encoded or self.encoded, terms)
        for start, stop in tiles(self.values.size, read=mapped_arrays, written=[self.values]):
            fold(self.values, source, start, stop, empty=self.empty)
        self.empty = False

    def mean(
        self, terms: Sequence[Term], divisor: float, out: NDArray[Any], base: NDArray[Any] | None, share: float
    ) -> None:
        """Write (sums + terms) / divisor + share · base to `out`, in one pass and without changing the sums.

        `out` and `base` have shape (elements,) and the segment's dtype; `base` is for floating point. Raises ValueError
        when a result is not finite.
        """
        source, mapped_arrays = _source_and_mapped_arrays(self.encoded, terms)
        added_base = base if share else None
        sums = _NO_SUMS if self.empty else self.values
        non_finite_count = 0
        for start, stop in tiles(out.size, read=[sums, *mapped_arrays, added_base], written=[out]):
            non_finite_count += finish(
                sums, source, start, stop, empty=self.empty, total=divisor, out=out, base=added_base, share=share
            )
        require_finite(non_finite_count, out)


def write_scaled(
    encoded: EncodedSegment, content: Buffer, scale: float, out: NDArray[Any], base: NDArray[Any], share: float
) -> None:
    """Write scale · content + share · base into `out`, for a floating-point segment. Raises ValueError if a result is
    not finite."""
    source, mapped_arrays = _source_and_mapped_arrays(encoded, [Term(content, scale)])
    non_finite_count = 0
    for start, stop in tiles(out.size, read=[base, *mapped_arrays], written=[out]):
        non_finite_count += finish(
            _NO_SUMS, source, start, stop, empty=True, total=1.0, out=out, base=base, share=share
        )
    require_finite(non_finite_count, out)


def largest_of(values: NDArray[Any]) -> float:
    """The largest |x| in a segment with finite values, shape (elements,); 0 if it is empty."""
    largest = 0.0
    for start, stop in tiles(values.size, read=[values], tile=_PIECE):
        largest = max(largest, _largest_of(values[start:stop]))
    return largest


def _largest_of(piece: NDArray[Any]) -> float:
    """Return the largest absolute value in an array."""
    if np.issubdtype(piece.dtype, np.integer) or piece.dtype == np.bool_:
        return float(max(abs(int(piece.max())), abs(int(piece.min()))))
    # Without the sign, floats are ordered like their bits, and NumPy compares integers of any width quickly.
    bits = np.dtype(f"u{piece.dtype.itemsize}")
    without_sign = bits.type(np.iinfo(bits).max >> 1)
    largest_bits = (piece.view(bits) & without_sign).max()
    return float(largest_bits.reshape(1).view(piece.dtype)[0])


def _source_and_mapped_arrays(encoded: EncodedSegment, terms: Sequence[Term]) -> tuple[Source, list[NDArray[Any]]]:
    """Return the terms as the input of a kernel, and those of their arrays that are in mapped files."""
    contents = [term.content for term in terms]
    return Source.of(encoded, contents, [term.weight for term in terms]), planes_in_files(encoded, contents)


def planes_in_files(encoded: EncodedSegment, contents: Iterable[Buffer]) -> list[NDArray[Any]]:
    """Return the arrays that hold this segment in uploads that are mapped files, so that `tiles` can release them."""
    return [plane for content in contents if is_mapped(content) for plane in kinds.planes(encoded, content)]


def require_finite(bad: int, out: NDArray[Any]) -> None:
    """Raise ValueError if any element of `out` is not finite. `bad` is the number of such elements."""
    if bad:
        raise ValueError(
            f"{bad} values of the new model are outside the range of their dtype {out.dtype}: the learners' weights "
            "may have diverged"
        )
