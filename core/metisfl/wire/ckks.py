"""The format of models that are encrypted with CKKS, and their sum, which needs no key.

A model is a sequence of records. A record is one ciphertext: two polynomials, each as DEGREE little-endian 64-bit
residues of MODULUS, in SEAL's NTT form. The sum of ciphertexts is the sum of these residues, so the controller needs
only NumPy, and passes no upload to the parser of a C++ library.

Each record holds DEGREE integers, called digits. A header comes first, followed by the values of the model
in the order of its segments (`metisfl.encryption.ckks.models`).

An update ends with a checksum of its task's id and its records. A version has none.
"""

from collections.abc import Iterable, Iterator

import numpy as np
import xxhash
from numpy.typing import NDArray

from metisfl.arithmetic import ceil_div
from metisfl.wire.layout import Layout, Segment, is_float

DEGREE = 4096
MODULUS = 2**60 - 2**14 + 1
"""The largest prime that SEAL accepts for this degree. Up to 109 bits would give 128-bit security."""

RECORD_WORDS = 2 * DEGREE
RECORD_BYTES = 8 * RECORD_WORDS
CHECKSUM_BYTES = 16

MAX_SUMMANDS = 1000
"""The most updates in a sum. The digits of more could wrap around, and their noise could no longer be removed."""

HEADER_DIGITS = 4
"""The digits of the header: two for the weight, one for the number of updates, and one for the version they are for."""

Words = NDArray[np.uint64]

_MODULUS = np.uint64(MODULUS)
_BLOCK = 4 * RECORD_WORDS
"""Number of words that are added while they are in the processor's cache."""


def digits_per_value(segment: Segment) -> int:
    """The number of digits for each value of a segment. Values that are not trained, such as running variances and
    counters, get more, because they are few but can be very large."""
    return 2 if segment.trainable and is_float(segment.dtype) else 4


def digits_of(model: Layout) -> Iterator[tuple[Segment, slice]]:
    """Each segment of the model, and the position of its digits."""
    start = HEADER_DIGITS
    for segment in model.segments:
        stop = start + segment.elements * digits_per_value(segment)
        yield segment, slice(start, stop)
        start = stop


def record_count(model: Layout) -> int:
    digits = HEADER_DIGITS + sum(segment.elements * digits_per_value(segment) for segment in model.segments)
    return ceil_div(digits, DEGREE)


def ckks_bytes(model: Layout) -> int:
    """The size of a version, and of an update without its checksum."""
    return RECORD_BYTES * record_count(model)


def checksum(task_id: str, records: Iterable[Words]) -> bytes:
    """The checksum that ends an update. `records`: all of the update's records, in consecutive parts.

    It lets the controller refuse an update that is damaged or belongs to another task, either of which would spoil the
    whole sum. It needs no key, so it does not prevent forgery.
    """
    digest = xxhash.xxh3_128(task_id.encode())
    for part in records:
        digest.update(part.data)
    return digest.digest()


def first_damaged(words: Words) -> int | None:
    """The index of the first of these records that is not a ciphertext; None if there is none."""
    largest = words.reshape(-1, 2, DEGREE).max(axis=2)
    # With zeros as the second polynomial, the first one would be the unencrypted values.
    damaged = (largest >= _MODULUS).any(axis=1) | (largest[:, 1] == 0)
    return int(damaged.argmax()) if damaged.any() else None


def add(total: Words, words: Words) -> None:
    """Add undamaged ciphertexts to `total`."""
    reduced = np.empty(_BLOCK, np.uint64)
    for at in range(0, len(total), _BLOCK):
        block = total[at : at + _BLOCK]
        block += words[at : at + _BLOCK]
        # Subtract the modulus where the sum has reached it. Below the modulus, the unsigned difference wraps around, so
        # the minimum keeps the sum.
        np.minimum(block, np.subtract(block, _MODULUS, out=reduced[: len(block)]), out=block)
