"""Encrypts a learner's weighted model, and decrypts the sum of such models to their mean.

Each value is multiplied by the learner's weight, a whole number, and written in fixed point with digits of 33 bits.
Sums of digits are exact, so the only error is that of the first rounding. In the mean, it is at most half a unit,
3 · 10⁻⁸, whatever the weights and however many learners deliver.
"""

from typing import TYPE_CHECKING

import numpy as np
from numpy.typing import NDArray

from metisfl.encryption.errors import EncryptionError
from metisfl.encryption.keys import ModelKey
from metisfl.encryption.rounding import rounded
from metisfl.host.extras import CKKS, lacking
from metisfl.wire import ckks
from metisfl.wire.layout import Buffer, Layout, Segment, aligned_zeros

if TYPE_CHECKING:
    from metisfl.encryption.ckks.cipher import Cipher

_BASE = 2.0**33
_UNITS = {2: 2.0**-24, 4: 2.0**-48}
"""The value of the last digit, by the number of digits."""

_BLOCK = 1 << 16
"""Number of values that are converted at a time."""


def encrypt_model(key: ModelKey, model: Buffer, layout: Layout, weight: int, version: int, task_id: str) -> Buffer:
    """Weight and encrypt a model, a flat buffer with this layout, and return the update to send.

    `weight`: at least 1. `version`: the one that it is added to. `task_id`: the controller accepts the update only as
    the result of this task.

    Raises EncryptionError if a value is not finite, or too large for this weight.
    """
    if weight < 1:
        raise EncryptionError(f"an update needs a weight of at least 1, not {weight}")

    # The header has the weight in two digits, a 1 that counts the updates in a sum, and the version.
    digits = np.zeros(ckks.record_count(layout) * ckks.DEGREE)
    high, low = divmod(weight, _BASE / 2)
    digits[: ckks.HEADER_DIGITS] = (high, low, 1, version)

    for segment, part in ckks.digits_of(layout):
        digits_per_value = ckks.digits_per_value(segment)
        values = segment.of(model)
        rows = digits[part].reshape(-1, digits_per_value)
        for start in range(0, segment.elements, _BLOCK):
            block = values[start : start + _BLOCK].astype(np.float64)
            _check_range(block, weight, layout, segment, start)
            _split_into_digits(block * (weight / _UNITS[digits_per_value]), rows[start : start + _BLOCK])

    # The update is the ciphertext, followed by a checksum that binds it to the task.
    content = aligned_zeros(ckks.ckks_bytes(layout) + ckks.CHECKSUM_BYTES)
    words = content[: -ckks.CHECKSUM_BYTES].view(np.uint64)
    _cipher(key).encrypt(digits, words)
    content.data[-ckks.CHECKSUM_BYTES :] = ckks.checksum(task_id, [words])
    return content


def decrypt_model(key: ModelKey, content: Buffer, layout: Layout, version: int | None = None) -> Buffer:
    """Decrypt a sum of updates, and return the weighted mean of their models as a flat buffer.

    Integers are rounded.

    Raises EncryptionError if the sum is damaged, was encrypted with another key, or has updates for another `version`.
    """
    digits = _decrypt_digits(key, content, layout)

    # The header has the sums of the weights' two digits, of a 1 for each update, and of the updates' versions.
    high, low, update_count, version_sum = digits[: ckks.HEADER_DIGITS]
    weight = high * _BASE / 2 + low
    if weight < 1 or update_count < 1:
        raise EncryptionError("the encrypted model is damaged: it contains no weight")
    if version is not None and version_sum != update_count * version:
        raise EncryptionError("it contains updates of another round")

    model = layout.allocate()
    for segment, part in ckks.digits_of(layout):
        digits_per_value = ckks.digits_per_value(segment)
        means = segment.of(model)
        rows = digits[part].reshape(-1, digits_per_value)
        for start in range(0, segment.elements, _BLOCK):
            mean = _join_digits(rows[start : start + _BLOCK]) / (weight / _UNITS[digits_per_value])
            means[start : start + _BLOCK] = rounded(mean, segment.dtype)
    return model


def _decrypt_digits(key: ModelKey, content: Buffer, layout: Layout) -> NDArray[np.float64]:
    """Decrypt a sum to its digits. Raises EncryptionError if it is damaged, or was encrypted with another key."""
    size = ckks.ckks_bytes(layout)
    if content.nbytes != size:
        raise EncryptionError(f"the encrypted model is damaged: it has {content.nbytes} bytes instead of {size}")
    words = content.view(np.uint64)
    if (record := ckks.first_damaged(words)) is not None:
        raise EncryptionError(f"the encrypted model is damaged: block {record} is not a ciphertext")

    digits = _cipher(key).decrypt(words)
    # Damage or a wrong key gives digits that are larger than any sum of updates can be.
    records = digits.reshape(-1, ckks.DEGREE)
    largest = np.maximum(records.max(axis=1), -records.min(axis=1))
    is_impossible = largest > ckks.MAX_SUMMANDS * _BASE / 2
    if is_impossible.any():
        raise EncryptionError(
            f"block {is_impossible.argmax()} of the encrypted model is damaged, or was encrypted with another key"
        )
    return digits


def _cipher(key: ModelKey) -> Cipher:
    """Return the CKKS cipher for this key. Raises EncryptionError if the optional packages are not installed."""
    if problem := lacking("ckks", *CKKS):
        raise EncryptionError(f"CKKS {problem}")
    from metisfl.encryption.ckks.cipher import Cipher

    return Cipher(key)


def _check_range(block: NDArray[np.float64], weight: int, layout: Layout, segment: Segment, start: int) -> None:
    """Raise EncryptionError if a value of `block` is not finite, or too large for its digits once it is weighted.

    `block` begins at element `start` of `segment`. The message names the tensor.
    """
    digit_count = ckks.digits_per_value(segment)
    limit = _BASE**digit_count / 2 * _UNITS[digit_count] / weight
    fits = np.abs(block) <= limit
    if not fits.all():
        index = int(fits.argmin())
        raise EncryptionError(
            f"tensor '{layout.tensor_at(segment, start + index)}' has a value that is not finite or above {limit:.3g} "
            f"in magnitude, the most that CKKS can add with weight {weight}; lower the learning rate, or scale the data"
        )


def _split_into_digits(numbers: NDArray[np.float64], rows: NDArray[np.float64]) -> None:
    """Round each number, and write it as a row of signed digits, the most significant one first."""
    for column, power in enumerate(reversed(range(rows.shape[1]))):
        rows[:, column] = np.rint(numbers / _BASE**power)
        numbers = numbers - rows[:, column] * _BASE**power


def _join_digits(rows: NDArray[np.float64]) -> NDArray[np.float64]:
    """The number that each row of digits stands for. This is the inverse of `_split_into_digits`."""
    numbers = np.zeros(len(rows))
    for digits in rows.T:
        numbers = numbers * _BASE + digits
    return numbers
