"""Exact sums of integers over learners, and how they are sent: as one vector of 32-bit words, which masks can hide.

A count takes one word. A wide number takes PIECES words of 20 bits, the last one signed, so the pieces of 1,000
learners add up without a carry. All sums stay below 2³⁰ in magnitude, so a mask that is left over is noticed.
"""

from dataclasses import dataclass
from operator import lshift

import numpy as np
from numpy.typing import NDArray

PIECE_BITS = 20
PIECES = 20
MAX_WIDE = 1 << (PIECE_BITS * PIECES - 1)
MAX_COUNT = 1 << 30
_SHIFTS = range(0, PIECE_BITS * PIECES, PIECE_BITS)
_PIECE_MASKS = [(1 << PIECE_BITS) - 1] * (PIECES - 1) + [-1]
"""The bits that each piece keeps. The last one keeps all, and so has the sign."""


class SumError(ValueError):
    """Values are too large for a sum, or are not what the sum's shape allows."""


@dataclass(frozen=True)
class Shape:
    """The number of values of each kind in a sum."""

    wide: int
    counts: int

    @property
    def words(self) -> int:
        return self.wide * PIECES + self.counts


@dataclass(frozen=True)
class Summands:
    """A learner's part of a sum, or the total."""

    wide: tuple[int, ...]
    """The wide numbers, whose magnitudes are below MAX_WIDE."""

    counts: NDArray[np.int64]
    """The counts, as a one-dimensional array of values from 0 to below MAX_COUNT."""

    def words(self) -> NDArray[np.uint32]:
        """The vector of 32-bit words that is sent. Raises SumError if a value is out of range."""
        if any(abs(number) >= MAX_WIDE for number in self.wide) or not _are_counts(self.counts):
            raise SumError("a value is too large for an exact sum")
        shifts_and_masks = list(zip(_SHIFTS, _PIECE_MASKS, strict=True))
        pieces = [(number >> shift) & mask for number in self.wide for shift, mask in shifts_and_masks]
        return np.concatenate([np.array(pieces, np.int64), self.counts], dtype="<i4", casting="unsafe").view("<u4")

    @classmethod
    def zeros(cls, shape: Shape) -> Summands:
        return cls((0,) * shape.wide, np.zeros(shape.counts, np.int64))

    @classmethod
    def of(cls, total: NDArray[np.int64], shape: Shape, contributors: int = 1) -> Summands:
        """Read the sum of the contributors' words, taken as signed. Raises SumError if they cannot have this sum."""
        pieces = total[: shape.wide * PIECES]
        counts = total[shape.wide * PIECES :]
        if np.abs(pieces).max(initial=0) > contributors << PIECE_BITS or not _are_counts(counts):
            raise SumError("the sum is out of range: a mask was left over, or the counts are too large")
        wide = (sum(map(lshift, number, _SHIFTS, strict=True)) for number in pieces.reshape(-1, PIECES).tolist())
        return cls(tuple(wide), counts)

    @classmethod
    def from_bytes(cls, content: bytes, shape: Shape) -> Summands:
        """The inverse of `words().tobytes()`. Raises SumError."""
        return cls.of(signed_words(content, shape), shape)


def signed_words(content: bytes, shape: Shape) -> NDArray[np.int64]:
    """Read the bytes of a vector as signed words. Raises SumError if their size does not fit the shape."""
    if len(content) != 4 * shape.words:
        raise SumError(f"the values have {len(content)} bytes instead of {4 * shape.words}")
    return np.frombuffer(content, "<i4").astype(np.int64)


def _are_counts(values: NDArray[np.int64]) -> bool:
    return bool(values.min(initial=0) >= 0 and values.max(initial=0) < MAX_COUNT)
