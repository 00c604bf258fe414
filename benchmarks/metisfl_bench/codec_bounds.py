"""The error bounds of the codecs as the docstrings of metisfl.wire.codecs state them, without any of its code."""

import math
from typing import assert_never

import numpy as np
from numpy.typing import NDArray

from metisfl.wire.codecs import Codec

_BLOCK = 64

Doubles = NDArray[np.float64]


def share_of_bound(codec: Codec, exact: Doubles, decoded: Doubles) -> float:
    """Return the largest error of any value as a share of what the codec allows it, so at most 1 if the bound holds.

    TopK allows none for what is sent; of what is not, the largest magnitude is taken as a share of the smallest sent.
    Where no error is allowed, one makes the share infinite. `exact` holds float32 numbers.
    """
    if codec is Codec.TOPK:
        sent = decoded != 0
        if not np.array_equal(decoded[sent], exact[sent]):
            return float("inf")
        left = np.abs(exact[~sent])
        kept = np.abs(exact[sent])
        return _largest(left, np.full(left.shape, kept.min(initial=np.inf)))
    return _largest(np.abs(decoded - exact), _bound(codec, exact))


def _largest(errors: Doubles, bounds: Doubles) -> float:
    wrong = errors > 0
    with np.errstate(divide="ignore"):
        return float((errors[wrong] / bounds[wrong]).max(initial=0.0))


def _bound(codec: Codec, exact: Doubles) -> Doubles:
    match codec:
        case Codec.FLOAT32 | Codec.TOPK:
            return np.zeros_like(exact)
        case Codec.BFLOAT16:
            return np.maximum(2.0**-8 * np.abs(exact), 2.0**-134)
        case Codec.FLOAT16:
            return np.maximum(2.0**-11 * np.abs(exact), 2.0**-25)
        case Codec.INT8 | Codec.INT4:
            levels = 127 if codec is Codec.INT8 else 7
            blocks = math.ceil(exact.size / _BLOCK)
            padded = np.zeros(blocks * _BLOCK)
            padded[: exact.size] = np.abs(exact)
            largest = padded.reshape(blocks, _BLOCK).max(axis=1)
            each = np.where(largest < levels * 2.0**-126, largest, largest / levels * (0.5 + 2.0**-16))
            return np.repeat(each, _BLOCK)[: exact.size]
        case _:
            assert_never(codec)
