"""Inner loops that write the results of a block: sums / total, plus a share of the base, rounded once to the model's
dtype.

They return the number of results that are not finite, which is possible even if sums and bases are finite.
"""

from collections.abc import Callable
from functools import cache
from typing import Any

import numpy as np
from numba import carray, njit, types
from numpy.typing import NDArray

from metisfl_controller.aggregation.kernels import kinds
from metisfl_controller.aggregation.kernels.access import pointer
from metisfl_controller.aggregation.kernels.bits import (
    brain_to_single,
    half_to_single,
    single_to_brain,
    single_to_half,
    to_odd,
)
from metisfl_controller.aggregation.kernels.inner_loops import InnerLoop, by_kind, call, signature

Sums = NDArray[np.float64]


def _floats(
    dtype: type[Any], infinite: int, wide: Callable[[Any], Any], narrow: Callable[[Any], Any]
) -> Callable[..., int]:
    """`infinite`: the bits of infinity as an unsigned integer with the width of the dtype. Those of finite numbers are
    smaller. `wide` and `narrow`: convert an element to a number, and a float64 to an element."""
    size = np.dtype(dtype).itemsize
    unsigned = np.dtype(f"u{size}").type
    mask, limit = unsigned((1 << (8 * size - 1)) - 1), unsigned(infinite)
    exact = size == 8

    @njit(nogil=True, error_model="numpy")
    def write(sums: Sums, total: float, out: int, base: int, share: float, at: int) -> int:
        n = sums.size
        target = carray(pointer(out + at * size), n, dtype)
        # Divisions are slower than the memory. Multiplying by the reciprocal changes the rounding of float64, but not
        # that of float32.
        inverse = 1.0 / total
        if base:
            added = carray(pointer(base + at * size), n, dtype)
            for i in range(n):
                mean = sums[i] / total if exact else sums[i] * inverse
                target[i] = narrow(share * np.float64(wide(added[i])) + mean)
        else:
            for i in range(n):
                target[i] = narrow(sums[i] / total if exact else sums[i] * inverse)
        # Done here, while the block is in the cache.
        bits = carray(pointer(out + at * size), n, unsigned)
        bad = 0
        for i in range(n):
            bad += 1 if (bits[i] & mask) >= limit else 0
        return bad

    return write


def _integers(dtype: type[Any]) -> Callable[..., int]:
    size = np.dtype(dtype).itemsize
    lowest, highest = np.iinfo(dtype).min, np.iinfo(dtype).max
    # 2**63 - 1 cannot be represented as float64, and 2**63 not as int64.
    least, most = float(lowest), float(highest)

    @njit(nogil=True, error_model="numpy")
    def write(sums: Sums, total: float, out: int, at: int) -> int:
        target = carray(pointer(out + at * size), sums.size, dtype)
        for i in range(sums.size):
            mean = np.rint(sums[i] / total)
            if mean >= most:
                target[i] = highest
            elif mean <= least:
                target[i] = lowest
            else:
                target[i] = dtype(mean)
        return 0

    return write


@njit(inline="always")
def _same(x: Any) -> Any:
    return x


@njit(inline="always")
def _to_single(x: Any) -> Any:
    return np.float32(x)


@njit(inline="always")
def _to_half(x: Any) -> Any:
    return single_to_half(to_odd(x))


@njit(inline="always")
def _to_brain(x: Any) -> Any:
    return single_to_brain(to_odd(x))


_write_float32 = _floats(np.float32, 0x7F800000, _same, _to_single)
_write_float64 = _floats(np.float64, 0x7FF0000000000000, _same, _same)
_write_float16 = _floats(np.uint16, 0x7C00, half_to_single, _to_half)
_write_bfloat16 = _floats(np.uint16, 0x7F80, brain_to_single, _to_brain)
_write_int8 = _integers(np.int8)
_write_int16 = _integers(np.int16)
_write_int32 = _integers(np.int32)
_write_int64 = _integers(np.int64)
_write_uint8 = _integers(np.uint8)


@njit(nogil=True, error_model="numpy")
def _write_bool(sums: Sums, total: float, out: int, at: int) -> int:
    target = carray(pointer(out + at), sums.size, np.uint8)
    for i in range(sums.size):
        target[i] = 1 if sums[i] / total > 0.5 else 0
    return 0


_FLOATS = {
    kinds.FLOAT32: _write_float32,
    kinds.FLOAT64: _write_float64,
    kinds.FLOAT16: _write_float16,
    kinds.BFLOAT16: _write_bfloat16,
}
_write_floats = by_kind(_FLOATS)
_write_others = by_kind(
    {
        kinds.INT8: _write_int8,
        kinds.INT16: _write_int16,
        kinds.INT32: _write_int32,
        kinds.INT64: _write_int64,
        kinds.UINT8: _write_uint8,
        kinds.BOOL: _write_bool,
    }
)


@cache
def writer(kind: int) -> InnerLoop:
    """The loop that writes elements of this kind. Call it with `write_block`."""

    def write_floats(sums: int, elements: int, total: float, out: int, base: int, share: float, at: int) -> int:
        return _write_floats(kind, carray(pointer(sums), elements, np.float64), total, out, base, share, at)

    def write_others(sums: int, elements: int, total: float, out: int, base: int, share: float, at: int) -> int:
        return _write_others(kind, carray(pointer(sums), elements, np.float64), total, out, at)

    whole, real = types.int64, types.float64
    loop = write_floats if kind in _FLOATS else write_others
    return InnerLoop(signature(whole, whole, real, whole, whole, real, whole), loop)


@njit(inline="always")
def write_block(writer: int, sums: Sums, total: float, out: int, base: int, share: float, at: int) -> int:
    """Write elements `at` … `at + sums.size` of a segment at address `out`. `writer`: the address of the loop for its
    kind. `base`: the address of values to add to a floating-point mean, multiplied by `share`, with the same dtype; 0
    if there are none."""
    return call(writer, (sums.ctypes.data, sums.size, total, out, base, share, at))
