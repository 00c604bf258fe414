"""Random numbers that nobody can predict or reproduce, for noise and for sampling."""

from __future__ import annotations

import math
import os
from collections.abc import Sequence
from typing import TypeAlias

import numpy as np
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from numpy.typing import NDArray

Shape: TypeAlias = int | Sequence[int]

_BLOCK = 1 << 13
"""Number of normal values that are computed at a time, so that the intermediate arrays stay in the cache."""


class PrivateRng:
    """A cryptographic generator with some of the methods of `numpy.random.Generator`. Values are float64.

    Each call uses AES-256 in counter mode with a new key from the operating system. There is no seed and no state, so
    copies and forked processes never repeat each other's numbers.
    """

    def bytes(self, length: int) -> bytes:
        return Cipher(algorithms.AES(os.urandom(32)), modes.CTR(bytes(16))).encryptor().update(bytes(length))

    def random(self, size: Shape = ()) -> NDArray[np.float64]:
        """Uniform in [0, 1), with 53 random bits."""
        bits = np.frombuffer(self.bytes(8 * _count(size)), np.uint64) >> np.uint64(11)
        values: NDArray[np.float64] = np.multiply(bits.view(np.int64), 2.0**-53)
        return values.reshape(size)

    def permutation(self, count: int) -> NDArray[np.int64]:
        """The numbers 0 … `count` - 1 in random order."""
        return np.argsort(self.random(count))

    def normal(self, loc: float = 0.0, scale: float = 1.0, size: Shape = ()) -> NDArray[np.float64]:
        """Gaussian noise with the standard deviation `scale`.

        Each value is half the sum of four draws. A single draw can only have some floating-point values, which may
        reveal what it was added to (Holohan and Braghin, arXiv 2107.10138).
        """
        values = np.empty(_count(size))
        for start in range(0, len(values), _BLOCK):
            block = values[start : start + _BLOCK]
            first, second = self.random((2, 2, len(block)))
            # The transform of Box and Muller makes two independent draws of each pair of uniform ones.
            radius, angle = np.sqrt(-2 * np.log(1 - first)), 2 * np.pi * second
            block[:] = (radius * np.cos(angle) + radius * np.sin(angle)).sum(axis=0)
        return (loc + values * (scale / 2)).reshape(size)

    def laplace(self, loc: float = 0.0, scale: float = 1.0, size: Shape = ()) -> NDArray[np.float64]:
        """Laplace noise with the standard deviation `scale` · √2, made of normal draws for the reason given there."""
        a, b, c, d = self.normal(size=(4, _count(size)))
        noise: NDArray[np.float64] = loc + scale * (a * b - c * d)
        return noise.reshape(size)


def _count(size: Shape) -> int:
    return math.prod(size) if isinstance(size, Sequence) else int(size)
