"""Masks: AES-128 in counter mode, read as little-endian uint32 and added modulo 2³².

A mask is as long as the vector, but never in memory as a whole: each thread takes a part of the vector, piece by piece,
and adds all masks to a piece while it is in the processor's cache.
"""

from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import numpy as np
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from numpy.typing import NDArray

from metisfl.arithmetic import ceil_div

PIECE = 1 << 18
"""The number of elements that are masked at a time. With fewer, threads wait too often for Python's interpreter lock;
with more, pieces do not fit in the processor's cache."""

PER_BLOCK = 4
"""Number of elements in a block of AES."""

CHECK_WORDS = PER_BLOCK
"""A packed vector ends with two check values, which are added and masked modulo 2⁶⁴ (`packing`)."""


@dataclass(frozen=True)
class Mask:
    """A mask for one vector. Each key must only be used for one vector."""

    key: bytes
    """The key of AES-128, which has 16 bytes."""

    negative: bool = False
    """Whether the mask is subtracted instead of added."""

    @property
    def operation(self) -> np.ufunc:
        """The function that applies the mask."""
        return np.subtract if self.negative else np.add


def apply_masks(values: NDArray[np.uint32], masks: Sequence[Mask], *, start: int = 0, threads: int = 1) -> None:
    """Add masks to a contiguous one-dimensional vector, in place.

    `start`: where `values` begin in the vector that the masks cover, a multiple of PER_BLOCK.
    """
    if start % PER_BLOCK:
        raise ValueError(f"masks can start at a multiple of {PER_BLOCK} only, not at {start}")

    # Each thread takes one part of the vector, which begins at a block of AES.
    per_thread = ceil_div(len(values), max(1, threads))
    part_length = ceil_div(per_thread, PER_BLOCK) * PER_BLOCK
    if threads <= 1 or part_length < PIECE:
        _apply(values, masks, start)
        return

    def mask_part(offset: int) -> None:
        _apply(values[offset : offset + part_length], masks, start + offset)

    with ThreadPoolExecutor(threads, "masks") as pool:
        list(pool.map(mask_part, range(0, len(values), part_length)))


def mask_check_values(words: NDArray[np.uint32], masks: Sequence[Mask], start: int) -> None:
    """Apply the masks, in place and modulo 2⁶⁴, to the check values of a vector, which begin at its index `start`."""
    values = words.view(np.uint64)
    for mask in masks:
        # Masking zeros gives the mask's own words, which can then be applied as 64-bit numbers.
        mask_words = np.zeros_like(words)
        apply_masks(mask_words, [Mask(mask.key)], start=start)
        mask.operation(values, mask_words.view(np.uint64), out=values)


def _apply(values: NDArray[np.uint32], masks: Sequence[Mask], start: int) -> None:
    """Add or subtract the masks in place. `start` is the index of the first of `values` in the masked vector."""
    # Counter mode encrypts the numbers of the blocks. They are the same for all masks, so they are written once, and
    # encrypted as they are (ECB). That takes a tenth less time than `modes.CTR`, which counts again for each mask.
    ciphers = [(Cipher(algorithms.AES128(mask.key), modes.ECB()).encryptor(), mask.operation) for mask in masks]
    blocks = ceil_div(min(PIECE, len(values)), PER_BLOCK)
    counters = np.zeros((blocks, 2), ">u8")
    counters[:, 1] = np.arange(start // PER_BLOCK, start // PER_BLOCK + blocks)
    keystream = np.empty((blocks + 1) * PER_BLOCK, "<u4")  # `update_into` asks for one block more than it writes
    keystream_bytes = keystream.data.cast("B")

    for offset in range(0, len(values), PIECE):
        piece = values[offset : offset + PIECE]
        mask_values = keystream[: len(piece)]
        counter_bytes = counters[: ceil_div(len(piece), PER_BLOCK)].data.cast("B")
        for cipher, operation in ciphers:
            cipher.update_into(counter_bytes, keystream_bytes)
            operation(piece, mask_values, out=piece)
        counters[:, 1] += blocks
