"""Sixteen bits for each value of a masked update, with a check that shows whether the sum fits.

A learner first writes its update as 32-bit integers (`quantisation`). Each trained tensor has a *shift* s, the same for
all learners of a session. The learner divides its integers by 2^s, and rounds up or down at random, so that the result
is unbiased. It packs two of them into one word, as a + 2¹⁶·b modulo 2³². Because a is not reduced first, the sum of the
words is Σa + 2¹⁶·Σb. So only the sums have to fit into 16 bits, and the values of single learners do not.

A sum that does not fit *wraps*, and looks like any other. So learners append two check values Σ rⱼvⱼ modulo 2⁶⁴ of
their rounded values v, with public factors r that are new in each session. These are added up like the update, and the
controller compares them with those of the sums that it has unpacked. The factors are odd, so a single wrong value is
always noticed. Several are missed with a probability below 2⁻⁵⁶, whatever they are. A modulus of 2³² would not do,
because an error of 2³⁰ passes each such check in one of four sessions.

What the controller learns:

- The packed sum and its check values follow from the sums of the rounded values, also if those wrap.
- No shift gives finer values than 32 bits do. A large one adds noise, and favours no learner.
- The random numbers must be secret. With known ones and a large shift, a sum would tell for each value whether the
  learner with the largest number has rounded up.

Updates keep 32 bits in a controller's first round, in repeated rounds, with `aggregation.deterministic`, and with
shared noise unless its sum fits into 16 bits without rounding. So does a tensor whose rounding error would exceed 10 %
of the root mean square of its changes in the previous round, or be about as large as their median.
"""

import hashlib
import math
import secrets
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

import numpy as np
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from numpy.typing import NDArray

from metisfl.arithmetic import ceil_div
from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.masks import CHECK_WORDS, PER_BLOCK

type Shifts = tuple[int, ...]
"""For each trained tensor, from 0 to MAX_SHIFT, or WIDE. Empty if a session neither packs nor has check values."""

WIDE = -1
"""The shift of a tensor that keeps 32 bits."""

MAX_SHIFT = 15
"""The largest shift. With it, 16 bits cover every sum of `quantisation`."""

SPARE_WORDS = PER_BLOCK + CHECK_WORDS
"""The most words by which a packed vector can be longer than the plain one."""

_BLOCK = 1 << 15
"""The number of values that are packed together. It is part of the format, because the first half of a block's values
are the low halves of its words."""

_HALF_RANGE = 1 << 15
_CHECKS = CHECK_WORDS // 2


class WrappedSumError(SecureAggregationError):
    """The check values do not match: a sum has wrapped, a mask is left over, or a learner is faulty."""


class _Block(NamedTuple):
    plain: slice
    packed: slice
    shift: int


@dataclass(frozen=True)
class Packing:
    """The format of one session's vectors. Raises SecureAggregationError unless `shifts` fit `tensors`."""

    plain_words: int
    """Length of the vector with 32 bits for each value."""

    tensors: Sequence[slice]
    """Positions of the trained tensors in it, in ascending order. Other words stay as they are."""

    shifts: Shifts
    session: str

    def __post_init__(self) -> None:
        if len(self.shifts) != len(self.tensors) or not all(WIDE <= shift <= MAX_SHIFT for shift in self.shifts):
            raise SecureAggregationError(
                f"the roster needs a shift from {WIDE} to {MAX_SHIFT} for each of {len(self.tensors)} trained tensors"
            )

    @property
    def words(self) -> int:
        """The length of the packed vector in words.

        It is padded so that its check values start at a block of the masks.
        """
        return ceil_div(self._packed_end, PER_BLOCK) * PER_BLOCK + CHECK_WORDS

    def pack(self, vector: NDArray[np.uint32]) -> NDArray[np.uint32]:
        """Pack `vector` in place, and return its packed part.

        `vector` has the plain words, followed by SPARE_WORDS others. Values with a shift above 0 must be below 2³⁰ in
        magnitude.
        """
        random_stream = Cipher(algorithms.AES128(secrets.token_bytes(16)), modes.CTR(bytes(16))).encryptor()
        check = _Check(self.session, self._blocks)
        for index, (plain, packed, shift) in enumerate(self._blocks):
            values = vector[plain].view(np.int32)
            if shift > 0:
                # Round stochastically: add random bits below the shift, and then drop those bits.
                noise = np.frombuffer(random_stream.update(bytes(2 * len(values))), np.uint16)
                values += noise & ((1 << shift) - 1)
                values >>= shift
            check.add(index, values)

            # Put the second half of the block into the upper 16 bits of the first half.
            words = vector[plain]
            half = packed.stop - packed.start
            words[: len(words) - half] += words[half:] << 16
            vector[packed] = words[:half]

        vector[self._packed_end : self.words] = 0
        vector[self.words - CHECK_WORDS : self.words] = check.words
        return vector[: self.words]

    def unpack(self, vector: NDArray[np.uint32], done: Callable[[NDArray[np.uint32]], None] = lambda _: None) -> None:
        """Unpack the unmasked sum at the start of `vector` to the sum of the plain words, in place.

        `done` is called with each part that is finished. Raises WrappedSumError, after which `vector` has no meaning.
        """
        expected = vector[self.words - CHECK_WORDS : self.words].copy()
        check = _Check(self.session, self._blocks)

        # The last block comes first, so that a block never overwrites packed words that are still to be read.
        for index, (plain, packed, shift) in reversed(list(enumerate(self._blocks))):
            words = vector[packed].view(np.int32).copy()
            values = vector[plain].view(np.int32)
            low = values[: len(words)]
            high = values[len(words) :]

            # Each packed word has a signed 16-bit value in its low half. What remains is the value in its high half.
            low[...] = words if shift == WIDE else words.astype(np.int16)
            np.right_shift((words - low)[: len(high)], 16, out=high)
            check.add(index, values)
            values <<= max(shift, 0)
            done(vector[plain])

        if not np.array_equal(check.words, expected):
            raise WrappedSumError("the sum of the updates does not match its check values")

    @property
    def _packed_end(self) -> int:
        """The number of packed words, without padding and check values."""
        return self._blocks[-1].packed.stop if self._blocks else 0

    @cached_property
    def _blocks(self) -> list[_Block]:
        """The blocks in their order, each with its place in the plain and in the packed vector, and its shift."""
        blocks = []
        packed_start = 0
        for range_start, range_end, shift in self._ranges():
            for start in range(range_start, range_end, _BLOCK):
                value_count = min(_BLOCK, range_end - start)
                word_count = value_count if shift == WIDE else ceil_div(value_count, 2)
                plain = slice(start, start + value_count)
                packed = slice(packed_start, packed_start + word_count)
                blocks.append(_Block(plain, packed, shift))
                packed_start += word_count
        return blocks

    def _ranges(self) -> Iterator[tuple[int, int, int]]:
        """The start, the end and the shift of each trained tensor, and of the words between these."""
        previous_end = 0
        for tensor, shift in zip(self.tensors, self.shifts, strict=True):
            yield previous_end, tensor.start, WIDE
            yield tensor.start, tensor.stop, shift
            previous_end = tensor.stop
        yield previous_end, self.plain_words, WIDE


class _Check:
    """Computes the check values of a vector. The factor of a value is the product of one factor for its block and one
    for its place in the block."""

    def __init__(self, session: str, blocks: Sequence[_Block]) -> None:
        # Derive odd pseudorandom factors from the session: for each check, one per place in a block and one per block.
        longest = max((block.plain.stop - block.plain.start for block in blocks), default=0)
        stream = hashlib.shake_128(f"metisfl/check/{session}".encode()).digest(8 * _CHECKS * (longest + len(blocks)))
        factors = np.frombuffer(stream, "<u8").reshape(_CHECKS, -1) | np.uint64(1)
        self._place_factors = factors[:, :longest]
        self._block_factors = factors[:, longest:]
        self._totals = np.zeros(_CHECKS, np.uint64)

    def add(self, block: int, values: NDArray[np.int32]) -> None:
        """Add the values of the block with the index `block` to both check values, modulo 2⁶⁴."""
        sums = np.einsum("ij,j", self._place_factors[:, : len(values)], values.astype(np.int64).view(np.uint64))
        self._totals += sums * self._block_factors[:, block]

    @property
    def words(self) -> NDArray[np.uint32]:
        return self._totals.view(np.uint32)


# ---- choosing the shifts

ROOM = 16
"""The factor by which a sum may grow from one round to the next without wrapping."""

MAX_ERROR = 0.1
"""A tensor stays wide if the expected error of its sum is more than this fraction of its root mean square."""

_SPREAD = 8
"""The largest value of a tensor is assumed to be at least this multiple of its root mean square, unless that exceeds
the model's largest value.

This margin costs little precision.
"""

_FEWEST = 16
"""The fewest values of a packed tensor. The sums of smaller ones vary too much, and packing them saves nothing."""

_STRIDE = 61
"""The median of a large tensor uses one value in this many. The number is prime, so that the sample has all columns."""


class Magnitude(NamedTuple):
    """How large the values in the 32-bit sum of one tensor are."""

    elements: int
    largest: int
    squares: float
    lengths: NDArray[np.intp]
    """About how many values have 0, 1, … 32 binary digits."""

    @classmethod
    def of(cls, values: NDArray[np.int32]) -> Magnitude:
        """Measure the values. For a large array, `lengths` is estimated from a sample."""
        floats = values.astype(np.float32)
        stride = _STRIDE if len(values) > _STRIDE**2 else 1
        _, bit_lengths = np.frexp(floats[::stride])
        return cls(
            elements=len(values),
            largest=int(np.abs(floats).max(initial=0)),
            squares=float(np.einsum("i,i", floats, floats)),
            lengths=stride * np.bincount(bit_lengths, minlength=33),
        )

    @classmethod
    def together(cls, parts: Sequence[Magnitude]) -> Magnitude:
        """Combine the magnitudes of several arrays into that of all their values."""
        return cls(
            elements=sum(part.elements for part in parts),
            largest=max((part.largest for part in parts), default=0),
            squares=sum(part.squares for part in parts),
            lengths=sum((part.lengths for part in parts), np.zeros(33, np.intp)),
        )

    @property
    def median(self) -> float:
        """The median of the magnitudes other than 0, rounded down to a power of two. Zeros stay exact in 16 bits."""
        cumulative_counts = np.cumsum(self.lengths[1:])
        if not cumulative_counts[-1]:
            return math.inf
        return 2.0 ** int(np.searchsorted(cumulative_counts, cumulative_counts[-1] / 2))


def shifts_after(tensors: Sequence[Magnitude], contributors: int, room: float = ROOM, *, exact: bool = False) -> Shifts:
    """Choose each tensor's shift for the next round, from the magnitudes of its sum in this round.

    `exact`: values must not be rounded again.

    Each tensor has its own, because the changes of one can be thousands of times those of another. A tensor that has
    not changed is expected to be like the whole model.
    """
    whole = Magnitude.together(tensors)

    def shift_of(tensor: Magnitude) -> int:
        expected = tensor if tensor.largest else whole
        if tensor.elements < _FEWEST or not expected.largest:
            return WIDE

        # Take the smallest shift with which the expected values fit.
        rms = math.sqrt(expected.squares / expected.elements)
        needed_range = room * max(expected.largest, min(whole.largest, _SPREAD * rms))
        shift = min(MAX_SHIFT, max(0, math.ceil(math.log2(needed_range / _HALF_RANGE))))

        # The variance of one rounding is a sixth of the squared step, on average.
        error = 2**shift * math.sqrt(contributors / 6)
        is_error_small = error <= MAX_ERROR * rms

        # Also compare with the median, because a few large values can decide the root mean square. After a packed sum,
        # values that rounding has lost appear as one step, so the median must be at least two steps.
        smallest_median = max(error, 2 * 2**shift)
        may_round = not exact and is_error_small and smallest_median <= expected.median
        return shift if shift == 0 or may_round else WIDE

    shifts = tuple(map(shift_of, tensors))
    if all(shift == WIDE for shift in shifts):
        return ()
    return shifts
