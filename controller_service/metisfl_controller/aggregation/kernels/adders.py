"""Inner loops that add models to float64 sums, for one block of elements.

All take `sums` (n,), the addresses of each model's planes, `weights`, and `at`, the first element of the block. They
add one model after the other: s = s + w·x for each element, whatever the grouping. The multiplication and the addition
may be fused into one rounding ("contract"), in the same way for every group size. So results do not depend on how many
models are added together. All values are finite.
"""

from collections.abc import Callable
from functools import cache
from typing import Any

import numpy as np
from numba import carray, njit, types
from numpy.typing import NDArray

from metisfl_controller.aggregation.kernels import kinds
from metisfl_controller.aggregation.kernels.access import pointer
from metisfl_controller.aggregation.kernels.bits import brain_to_single, half_to_single, paired_code
from metisfl_controller.aggregation.kernels.inner_loops import InnerLoop, by_kind, call, signature
from metisfl_controller.aggregation.kernels.vectors import WIDTH, add_brains, add_paired, add_singles

Sums = NDArray[np.float64]
Addresses = NDArray[np.int64]
Weights = NDArray[np.float64]

_FAST = {"contract"}

PREFETCHED = (kinds.FLOAT32, kinds.BFLOAT16)
"""The kinds whose loop prefetches the elements that follow."""


def _grouped(dtype: type[Any], add_vector: Any, wide: Callable[[Any], Any]) -> Callable[..., None]:
    """Adds models in groups of eight, four, two and one. The sums are loaded and stored once for each group, and
    reading several models at a time uses more of the memory bandwidth."""
    size = np.dtype(dtype).itemsize

    @njit(nogil=True, fastmath=_FAST)
    def add_group(sums: Sums, models: Any, weights: Any, at: int) -> None:
        whole = sums.size // WIDTH * WIDTH
        origin = sums.ctypes.data - at * 8
        for i in range(at, at + whole, WIDTH):
            add_vector(origin, models, weights, i)

    @njit(nogil=True, fastmath=_FAST)
    def add(sums: Sums, first: Addresses, weights: Weights, at: int) -> None:
        k = 0
        while first.size - k >= 8:
            add_group(sums, _four(first, k) + _four(first, k + 4), _four(weights, k) + _four(weights, k + 4), at)
            k += 8
        if first.size - k >= 4:
            add_group(sums, _four(first, k), _four(weights, k), at)
            k += 4
        if first.size - k >= 2:
            add_group(sums, (first[k], first[k + 1]), (weights[k], weights[k + 1]), at)
            k += 2
        if first.size > k:
            add_group(sums, (first[k],), (weights[k],), at)
        # Fewer elements than a vector has.
        for k in range(first.size):
            model = carray(pointer(first[k] + at * size), sums.size, dtype)
            for i in range(sums.size // WIDTH * WIDTH, sums.size):
                sums[i] += weights[k] * np.float64(wide(model[i]))

    return add


@njit(inline="always")
def _four(values: Any, k: int) -> Any:
    return values[k], values[k + 1], values[k + 2], values[k + 3]


def _single(dtype: type[Any], wide: Callable[[Any], Any]) -> Callable[..., None]:
    """Adds models one at a time. This is slower for several models, as fast for one, and faster to compile."""
    size = np.dtype(dtype).itemsize

    @njit(nogil=True, fastmath=_FAST)
    def add(sums: Sums, first: Addresses, weights: Weights, at: int) -> None:
        for k in range(first.size):
            model = carray(pointer(first[k] + at * size), sums.size, dtype)
            weight = weights[k]
            for i in range(sums.size):
                sums[i] += weight * np.float64(wide(model[i]))

    return add


@njit(inline="always")
def _same(x: Any) -> Any:
    return x


_add_float32 = _grouped(np.float32, add_singles, _same)
_add_bfloat16 = _grouped(np.uint16, add_brains, brain_to_single)
_add_float64 = _single(np.float64, _same)
_add_float16 = _single(np.uint16, half_to_single)
_add_int8 = _single(np.int8, _same)
_add_int16 = _single(np.int16, _same)
_add_int32 = _single(np.int32, _same)
_add_int64 = _single(np.int64, _same)
_add_uint8 = _single(np.uint8, _same)


@njit(nogil=True, fastmath=_FAST)
def _add_bool(sums: Sums, first: Addresses, weights: Weights, at: int) -> None:
    for k in range(first.size):
        votes = carray(pointer(first[k] + at), sums.size, np.uint8)
        weight = weights[k]
        for i in range(sums.size):
            # Bytes from the network can have any value. All except 0 count as true.
            sums[i] += weight if votes[i] != 0 else 0.0


@njit(nogil=True, fastmath=_FAST)
def _add_scaled(sums: Sums, first: Addresses, second: Addresses, weights: Weights, at: int) -> None:
    n = sums.size
    for k in range(first.size):
        codes = carray(pointer(first[k] + at), n, np.int8)
        scales = carray(
            pointer(second[k] + at // kinds.SCALE_BLOCK * 4),
            (n + kinds.SCALE_BLOCK - 1) // kinds.SCALE_BLOCK,
            np.float32,
        )
        weight = weights[k]
        # Rounded to float32 between the two products, like the decoded value.
        whole = n // kinds.SCALE_BLOCK
        for block in range(whole):
            start, scale = block * kinds.SCALE_BLOCK, scales[block]
            for i in range(start, start + kinds.SCALE_BLOCK):
                sums[i] += weight * np.float64(np.float32(codes[i]) * scale)
        for i in range(whole * kinds.SCALE_BLOCK, n):
            sums[i] += weight * np.float64(np.float32(codes[i]) * scales[whole])


@njit(nogil=True, fastmath=_FAST)
def _add_paired(sums: Sums, first: Addresses, second: Addresses, weights: Weights, at: int) -> None:
    n, origin = sums.size, np.int64(sums.ctypes.data)
    whole = n // kinds.SCALE_BLOCK
    for k in range(first.size):
        pairs, weight = first[k] + at // 2, weights[k]
        scales = carray(pointer(second[k] + at // kinds.SCALE_BLOCK * 4), -(-n // kinds.SCALE_BLOCK), np.float32)
        for block in range(whole):
            start, scale = block * kinds.SCALE_BLOCK, scales[block]
            for i in range(0, kinds.SCALE_BLOCK, WIDTH):
                add_paired(origin + (start + i) * 8, pairs + ((start + i) >> 1), scale, weight)
        rest = carray(pointer(pairs), (n + 1) // 2, np.uint8)
        for i in range(whole * kinds.SCALE_BLOCK, n):
            sums[i] += weight * np.float64(paired_code(rest, i) * scales[whole])


@njit(nogil=True)
def position(indices: Any, wanted: int) -> int:
    """Index of the first of increasing indices that is not less than `wanted`."""
    low, high = 0, indices.size
    while low < high:
        middle = (low + high) // 2
        if np.int64(indices[middle]) < wanted:
            low = middle + 1
        else:
            high = middle
    return low


@njit(nogil=True, fastmath=_FAST)
def _add_sparse(sums: Sums, first: Addresses, second: Addresses, kept: int, weights: Weights, at: int) -> None:
    for k in range(first.size):
        indices = carray(pointer(first[k]), kept, np.uint32)
        values = carray(pointer(second[k]), kept, np.float32)
        for j in range(position(indices, at), position(indices, at + sums.size)):
            sums[np.int64(indices[j]) - at] += weights[k] * np.float64(values[j])


_add_dense = by_kind(
    {
        kinds.FLOAT32: _add_float32,
        kinds.FLOAT64: _add_float64,
        kinds.FLOAT16: _add_float16,
        kinds.BFLOAT16: _add_bfloat16,
        kinds.INT8: _add_int8,
        kinds.INT16: _add_int16,
        kinds.INT32: _add_int32,
        kinds.INT64: _add_int64,
        kinds.UINT8: _add_uint8,
        kinds.BOOL: _add_bool,
    }
)

_Numbers = NDArray[Any]


@njit(inline="always")
def _doubles(address: int, elements: int) -> _Numbers:
    return carray(pointer(address), elements, np.float64)


@njit(inline="always")
def _integers(address: int, elements: int) -> _Numbers:
    return carray(pointer(address), elements, np.int64)


@cache
def adder(kind: int) -> InnerLoop:
    """The loop that adds models of this kind. Call it with `add_block`."""

    def add_dense(
        sums: int, elements: int, first: int, second: int, models: int, kept: int, weights: int, at: int
    ) -> int:
        _add_dense(kind, _doubles(sums, elements), _integers(first, models), _doubles(weights, models), at)
        return 0

    def add_scaled(
        sums: int, elements: int, first: int, second: int, models: int, kept: int, weights: int, at: int
    ) -> int:
        codes, scales = _integers(first, models), _integers(second, models)
        _add_scaled(_doubles(sums, elements), codes, scales, _doubles(weights, models), at)
        return 0

    def add_pairs(
        sums: int, elements: int, first: int, second: int, models: int, kept: int, weights: int, at: int
    ) -> int:
        pairs, scales = _integers(first, models), _integers(second, models)
        _add_paired(_doubles(sums, elements), pairs, scales, _doubles(weights, models), at)
        return 0

    def add_sparse(
        sums: int, elements: int, first: int, second: int, models: int, kept: int, weights: int, at: int
    ) -> int:
        indices, values = _integers(first, models), _integers(second, models)
        _add_sparse(_doubles(sums, elements), indices, values, kept, _doubles(weights, models), at)
        return 0

    loop = {kinds.SCALED: add_scaled, kinds.PAIRED: add_pairs, kinds.SPARSE: add_sparse}.get(kind, add_dense)
    return InnerLoop(signature(*[types.int64] * 8), loop)


@njit(inline="always")
def add_block(adder: int, sums: Sums, first: Addresses, second: Addresses, kept: int, weights: Weights, at: int) -> int:
    """Add elements `at` … `at + sums.size` of models of the same kind. `at` is a multiple of SCALE_BLOCK. `adder`: the
    address of the loop for their kind."""
    planes = (first.ctypes.data, second.ctypes.data, first.size, kept)
    return call(adder, (sums.ctypes.data, sums.size, *planes, weights.ctypes.data, at))
