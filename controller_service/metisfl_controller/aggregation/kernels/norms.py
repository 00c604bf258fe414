"""Computes the norm of an update in any encoded form, in one pass."""

from collections.abc import Iterator
from typing import Any

import numpy as np
from numba import carray, njit, prange
from numpy.typing import NDArray

from metisfl.wire.codecs import Encoding
from metisfl.wire.layout import Buffer
from metisfl.wire.segments import EncodedSegment
from metisfl_controller.aggregation.kernels import kinds
from metisfl_controller.aggregation.kernels.access import pointer, take
from metisfl_controller.aggregation.kernels.adders import Addresses, Sums, Weights, add_block, adder
from metisfl_controller.aggregation.kernels.schedule import Blockwise, Kernel
from metisfl_controller.aggregation.mapped import tiles

_BLOCK = 1 << 14
_RUN = 1 << 10
"""Number of elements whose squares are summed separately. Blocks depend on the number of threads, but runs do not, so
the norm is bit for bit the same with any number of threads."""

_TILE = 1 << 24

_PASSES = 3
"""For each element: the upload, the base and the difference."""

_ONE, _MINUS_ONE = np.ones(1), -np.ones(1)


@njit(nogil=True, fastmath={"contract", "reassoc"})
def _squares(values: Sums) -> float:
    total = 0.0
    for i in range(values.size):
        total += values[i] * values[i]
    return total


@njit(nogil=True)
def _square_blocks(
    ticket: int,
    step: int,
    stop: int,
    add: int,
    first: Addresses,
    second: Addresses,
    kept: int,
    add_base: int,
    base: Addresses,
    one: Weights,
    minus_one: Weights,
    out: int,
) -> None:
    """Write the sum of squares of each run to the float64 array at `out`. `add` and `add_base`: addresses of inner
    loops; the second is 0 if there is no base."""
    scratch = np.empty(step, np.float64)
    while True:
        at = take(ticket, step)
        if at >= stop:
            return
        n = min(step, stop - at)
        values = scratch[:n]
        for i in range(n):
            values[i] = 0.0
        add_block(add, values, first, second, kept, one, at)
        if add_base != 0:
            add_block(add_base, values, base, base, 0, minus_one, at)
        runs = carray(pointer(out + at // _RUN * 8), -(-n // _RUN), np.float64)
        for run in range(runs.size):
            runs[run] = _squares(values[run * _RUN : min(n, (run + 1) * _RUN)])


@njit(nogil=True, cache=True)
def _square_alone(*arguments):  # type: ignore[no-untyped-def]
    _square_blocks(*arguments)


@njit(parallel=True, nogil=True, cache=True)
def _square_together(workers, *arguments):  # type: ignore[no-untyped-def]
    for _ in prange(workers):
        _square_blocks(*arguments)


_NOWHERE = np.zeros(1, np.int64)
_SQUARE = Blockwise(_square_alone, _square_together, 0, _NOWHERE, _NOWHERE, 0, 0, _NOWHERE, _ONE, _MINUS_ONE, 0)


def squared_norm(encoded: EncodedSegment, content: Buffer, base: NDArray[Any] | None = None) -> float:
    """Σ (x − base)² over a segment of an upload, in float64; `base` has shape (elements,) and the segment's dtype."""
    planes, elements = kinds.planes(encoded, content), encoded.segment.elements
    runs = np.zeros(-(-elements // _RUN), np.float64)
    for start, stop in tiles(elements, read=[*planes, base]):
        _SQUARE.run(start, stop, _BLOCK, (stop - start) * _PASSES, *_arguments(encoded, planes, base, runs))
    return float(runs.sum())


def _arguments(
    encoded: EncodedSegment, planes: tuple[NDArray[Any], ...], base: NDArray[Any] | None, runs: NDArray[np.float64]
) -> tuple[Any, ...]:
    kind = kinds.kind_of(encoded)
    return (
        adder(kind).address,
        _address(planes[0]),
        _address(planes[-1]),
        planes[0].size if kind == kinds.SPARSE else 0,
        0 if base is None else adder(kinds.kind_of_dtype(base.dtype)).address,
        _address(base if base is not None else planes[0]),
        _ONE,
        _MINUS_ONE,
        runs.ctypes.data,
    )


def _address(array: NDArray[Any]) -> Addresses:
    return np.array([array.ctypes.data], np.int64)


def kernels(encoding: Encoding) -> Iterator[Kernel]:
    """The kernels for measuring updates with this encoding."""
    for encoded in encoding.segments:
        if encoded.differs:
            yield adder(kinds.kind_of(encoded))
            if not encoding.updates:
                yield adder(kinds.kind_of_dtype(encoded.segment.dtype))
            yield from _SQUARE.forms(encoded.segment.elements * _PASSES)
