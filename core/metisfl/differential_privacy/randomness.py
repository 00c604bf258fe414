"""Random numbers that nobody can predict or reproduce, for noise and for sampling.

With PyTorch or JAX on a GPU that has float64, the CPU only draws 32 bytes for each value with AES, because the
generators of GPUs are not cryptographic. The GPU computes the noise from them.
"""

import math
import os
from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np
from cryptography.hazmat.primitives.ciphers import Cipher, CipherContext, algorithms, modes
from numpy.typing import NDArray

type Shape = int | Sequence[int]

_BLOCK = 1 << 13
"""Number of normal values that are computed at a time, so that the intermediate arrays stay in the cache."""

DEVICE_BLOCK = 1 << 20
"""The number of normal values that a GPU computes at a time. They take about 150 MB there."""

_WORDS_PER_VALUE = 4

_SINE = (
    7.697826768224191e-07,
    -2.1903497074626018e-05,
    0.0004662998161898394,
    -0.007370430505916944,
    0.0821458865731029,
    -0.5992645293189447,
    2.5501640398773007,
    -5.167712780049969,
    3.141592653589793,
)
"""The Chebyshev approximation of sin(πx) / x in x², highest power first. Its error is below 10⁻¹⁸."""


class PrivateRng:
    """A cryptographic generator with some of the methods of `numpy.random.Generator`. Values are float64.

    Each call uses AES-256 in counter mode with a new key from the operating system. There is no seed and no state, so
    copies and forked processes never repeat each other's numbers.
    """

    def bytes(self, length: int) -> bytes:
        return _key_stream().update(bytes(length))

    def random(self, size: Shape = ()) -> NDArray[np.float64]:
        """Uniform in [0, 1), with 53 random bits."""
        bits = np.frombuffer(self.bytes(8 * _element_count(size)), np.uint64) >> np.uint64(11)
        values: NDArray[np.float64] = np.multiply(bits.view(np.int64), 2.0**-53)
        return values.reshape(size)

    def permutation(self, count: int) -> NDArray[np.int64]:
        """The numbers 0 … `count` - 1 in random order."""
        return np.argsort(self.random(count))

    def normal(self, loc: float = 0.0, scale: float = 1.0, size: Shape = ()) -> NDArray[np.float64]:
        """Gaussian noise with the standard deviation `scale`. See `gaussian`."""
        values = np.empty(_element_count(size))
        start = 0
        for words in self.normal_words(len(values), _BLOCK):
            end = start + words.shape[1]
            np.multiply(gaussian(words), scale, out=values[start:end])
            start = end
        if loc:
            values += loc
        return values.reshape(size)

    def normal_words(self, count: int, block: int) -> Iterator[NDArray[np.int64]]:
        """Yield the random words from which `gaussian` computes `count` values, for at most `block` values at a time.

        Each array has shape (4, values). No word is used twice.
        """
        stream = _key_stream()
        zeros = memoryview(bytes(_WORDS_PER_VALUE * 8 * min(count, block)))
        for start in range(0, count, block):
            length = _WORDS_PER_VALUE * min(block, count - start)
            words = np.empty(length + 2, np.int64)  # OpenSSL may need the room of one more block of AES
            stream.update_into(zeros[: 8 * length], words.view(np.uint8).data)
            yield words[:length].reshape(_WORDS_PER_VALUE, -1)

    def laplace(self, loc: float = 0.0, scale: float = 1.0, size: Shape = ()) -> NDArray[np.float64]:
        """Return Laplace noise with the standard deviation `scale` · √2.

        It is built from four normal draws, because a single floating-point draw can reveal what it was added to; see
        `gaussian`.
        """
        a, b, c, d = self.normal(size=(4, _element_count(size)))
        noise: NDArray[np.float64] = loc + scale * (a * b - c * d)
        return noise.reshape(size)


def gaussian(words: Any, xp: Any = np) -> Any:
    """Standard normal values in float64, of shape (n,), from random int64 `words` of shape (4, n).

    `xp`: the module of the array, such as torch or jax.numpy. The values are computed on its device.

    Each value is half the sum of four draws, and depends on 212 random bits. A single draw can only have some
    floating-point values, which may reveal what it was added to (Holohan and Braghin, arXiv 2107.10138). The transform
    of Box and Muller makes the two draws r cos θ and r sin θ of two uniform ones. Their sum is √2 r sin(θ + π/4), and
    that sine is distributed like the sine of an angle from -π/2 to π/2.
    """
    uniform = xp.asarray(words >> 11, dtype=xp.float64)
    uniform *= 2.0**-53  # from -1/2 to below 1/2
    logarithms = xp.log(0.5 - uniform[:2])
    logarithms *= -1
    pair_sums = _sine_of_half_turns(uniform[2:])
    pair_sums *= xp.sqrt(logarithms)  # r / √2
    return pair_sums[0] + pair_sums[1]


def _sine_of_half_turns(x: Any) -> Any:
    """Return sin(πx) for x from -1/2 to 1/2.

    NumPy's sine of float64 has no vector instructions, and takes twice as long.
    """
    squares = x * x
    result = squares * _SINE[0]
    for coefficient in _SINE[1:-1]:
        result += coefficient
        result *= squares
    result += _SINE[-1]
    result *= x
    return result


def _key_stream() -> CipherContext:
    """Return a cipher with a new random key, which encrypts zeros to random bytes."""
    return Cipher(algorithms.AES(os.urandom(32)), modes.CTR(bytes(16))).encryptor()


def _element_count(size: Shape) -> int:
    return math.prod(size) if isinstance(size, Sequence) else int(size)
