"""Inner loops that read one block of one model into a row of floats, from any encoded form.

All take the addresses of the model's planes, `at`, the first element of the block (a multiple of SCALE_BLOCK), and
`row` (n,), to which they write elements `at` … `at + n`.
"""

from collections.abc import Callable
from functools import cache
from typing import Any

import numpy as np
from numba import carray, njit, types

from metisfl_controller.aggregation.kernels import kinds
from metisfl_controller.aggregation.kernels.access import pointer
from metisfl_controller.aggregation.kernels.adders import position
from metisfl_controller.aggregation.kernels.bits import brain_to_single, half_to_single, paired_code
from metisfl_controller.aggregation.kernels.inner_loops import InnerLoop, by_kind, call, signature
from metisfl_controller.aggregation.kernels.vectors import WIDTH, read_paired

SINGLES = frozenset({kinds.FLOAT32, kinds.FLOAT16, kinds.BFLOAT16, kinds.SCALED, kinds.PAIRED, kinds.SPARSE})
"""Kinds whose values are all float32. For the others, rows are float64, which represents everything except integers
beyond 2^53 exactly."""


def _elements(dtype: type[Any]) -> Callable[..., None]:
    size = np.dtype(dtype).itemsize

    @njit(nogil=True)
    def read(first: int, at: int, row: Any) -> None:
        values = carray(pointer(first + at * size), row.size, dtype)
        for i in range(row.size):
            row[i] = values[i]

    return read


_read_float32 = _elements(np.float32)
_read_float64 = _elements(np.float64)
_read_int8 = _elements(np.int8)
_read_int16 = _elements(np.int16)
_read_int32 = _elements(np.int32)
_read_int64 = _elements(np.int64)
_read_uint8 = _elements(np.uint8)


@njit(nogil=True)
def _read_bool(first: int, at: int, row: Any) -> None:
    votes = carray(pointer(first + at), row.size, np.uint8)
    for i in range(row.size):
        # Bytes from the network can have any value. All except 0 count as true.
        row[i] = 1 if votes[i] != 0 else 0


@njit(nogil=True)
def _read_scaled(first: int, second: int, at: int, row: Any) -> None:
    n = row.size
    codes = carray(pointer(first + at), n, np.int8)
    scales = carray(pointer(second + at // kinds.SCALE_BLOCK * 4), -(-n // kinds.SCALE_BLOCK), np.float32)
    whole = n // kinds.SCALE_BLOCK
    for block in range(whole):
        start, scale = block * kinds.SCALE_BLOCK, scales[block]
        for i in range(start, start + kinds.SCALE_BLOCK):
            row[i] = np.float32(codes[i]) * scale
    for i in range(whole * kinds.SCALE_BLOCK, n):
        row[i] = np.float32(codes[i]) * scales[whole]


@njit(nogil=True)
def _read_paired(first: int, second: int, at: int, row: Any) -> None:
    n, pairs = row.size, first + at // 2
    scales = carray(pointer(second + at // kinds.SCALE_BLOCK * 4), -(-n // kinds.SCALE_BLOCK), np.float32)
    whole = n // kinds.SCALE_BLOCK
    for block in range(whole):
        start, scale = block * kinds.SCALE_BLOCK, scales[block]
        for i in range(0, kinds.SCALE_BLOCK, WIDTH):
            read_paired(row, start + i, pairs + ((start + i) >> 1), scale)
    rest = carray(pointer(pairs), (n + 1) // 2, np.uint8)
    for i in range(whole * kinds.SCALE_BLOCK, n):
        row[i] = paired_code(rest, i) * scales[whole]


@njit(nogil=True)
def _read_sparse(first: int, second: int, kept: int, at: int, row: Any) -> None:
    for i in range(row.size):
        row[i] = 0
    indices = carray(pointer(first), kept, np.uint32)
    values = carray(pointer(second), kept, np.float32)
    for j in range(position(indices, at), position(indices, at + row.size)):
        row[np.int64(indices[j]) - at] = values[j]


@njit(nogil=True)
def _read_float16(first: int, at: int, row: Any) -> None:
    halves = carray(pointer(first + at * 2), row.size, np.uint16)
    for i in range(row.size):
        row[i] = half_to_single(halves[i])


@njit(nogil=True)
def _read_bfloat16(first: int, at: int, row: Any) -> None:
    brains = carray(pointer(first + at * 2), row.size, np.uint16)
    for i in range(row.size):
        row[i] = brain_to_single(brains[i])


_read_dense = by_kind(
    {
        kinds.FLOAT32: _read_float32,
        kinds.FLOAT64: _read_float64,
        kinds.FLOAT16: _read_float16,
        kinds.BFLOAT16: _read_bfloat16,
        kinds.INT8: _read_int8,
        kinds.INT16: _read_int16,
        kinds.INT32: _read_int32,
        kinds.INT64: _read_int64,
        kinds.UINT8: _read_uint8,
        kinds.BOOL: _read_bool,
    }
)


@njit(nogil=True)
def _singles(address: int, elements: int) -> Any:
    return carray(pointer(address), elements, np.float32)


@njit(nogil=True)
def _doubles(address: int, elements: int) -> Any:
    return carray(pointer(address), elements, np.float64)


_row = by_kind({kinds.FLOAT32: _singles, kinds.FLOAT64: _doubles})


@cache
def reader(kind: int, *, doubles: bool) -> InnerLoop:
    """The loop that reads models of this kind into rows of float64 or float32. Call it with `read_row`."""
    of_row = kinds.FLOAT64 if doubles else kinds.FLOAT32

    def read_dense(first: int, second: int, kept: int, at: int, row: int, elements: int) -> int:
        _read_dense(kind, first, at, _row(of_row, row, elements))
        return 0

    def read_scaled(first: int, second: int, kept: int, at: int, row: int, elements: int) -> int:
        _read_scaled(first, second, at, _row(of_row, row, elements))
        return 0

    def read_pairs(first: int, second: int, kept: int, at: int, row: int, elements: int) -> int:
        _read_paired(first, second, at, _row(of_row, row, elements))
        return 0

    def read_sparse(first: int, second: int, kept: int, at: int, row: int, elements: int) -> int:
        _read_sparse(first, second, kept, at, _row(of_row, row, elements))
        return 0

    loop = {kinds.SCALED: read_scaled, kinds.PAIRED: read_pairs, kinds.SPARSE: read_sparse}.get(kind, read_dense)
    return InnerLoop(signature(*[types.int64] * 6), loop)


@njit(inline="always")
def read_row(reader: int, first: int, second: int, kept: int, at: int, row: Any) -> int:
    """Fill a row, whose dtype must be that of the loop at address `reader`. `kept`: number of values that TopK
    keeps."""
    return call(reader, (first, second, kept, at, row.ctypes.data, row.size))
