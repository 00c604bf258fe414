"""Computes the inner products of all pairs of models in one pass, from which distances and norms are derived."""

from collections.abc import Iterator
from typing import Any

import numpy as np
from numba import njit, prange
from numpy.typing import NDArray

from metisfl.wire.codecs import Encoding
from metisfl_controller.aggregation.kernels import kinds
from metisfl_controller.aggregation.kernels.access import take
from metisfl_controller.aggregation.kernels.folding import Source
from metisfl_controller.aggregation.kernels.readers import read_row, reader
from metisfl_controller.aggregation.kernels.schedule import Blockwise, Kernel

PIECE = 1 << 15
"""Number of elements whose products one thread sums. The pieces are added in order, so the result does not depend on
the number of threads."""

_PARTIAL_BYTES = 1 << 26
"""Maximum size of the sums of pieces that have not been added yet."""

_MATRICES = 4
"""Number of K × K matrices in addition to these sums: the result, what is added to it, and those for computing
distances."""

_SCRATCH_BYTES = 1 << 18
"""Size of a block of all models as float64. It fits in the level-2 cache together with the data that is read."""

_ROWS = 4
"""Scratch rows are allocated in groups of this size. Additional rows stay zero."""


@njit(nogil=True, fastmath={"contract", "reassoc"})
def _add_products(rows: Any, n: int, products: Any) -> None:
    """Add a block's products to the upper triangle, for two rows by four at a time, which fit in the registers."""
    for i in range(0, rows.shape[0], 2):
        a, b = rows[i][:n], rows[i + 1][:n]
        for j in range(i // _ROWS * _ROWS, rows.shape[0], _ROWS):
            p, q, r, s = rows[j][:n], rows[j + 1][:n], rows[j + 2][:n], rows[j + 3][:n]
            ap, aq, ar, as_ = 0.0, 0.0, 0.0, 0.0
            bp, bq, br, bs = 0.0, 0.0, 0.0, 0.0
            for e in range(n):
                ap += a[e] * p[e]
                aq += a[e] * q[e]
                ar += a[e] * r[e]
                as_ += a[e] * s[e]
                bp += b[e] * p[e]
                bq += b[e] * q[e]
                br += b[e] * r[e]
                bs += b[e] * s[e]
            products[i, j] += ap
            products[i, j + 1] += aq
            products[i, j + 2] += ar
            products[i, j + 3] += as_
            products[i + 1, j] += bp
            products[i + 1, j + 1] += bq
            products[i + 1, j + 2] += br
            products[i + 1, j + 3] += bs


@njit(nogil=True)
def _multiply_pieces(
    ticket: int,
    step: int,
    stop: int,
    read: int,
    first: Any,
    second: Any,
    kept: int,
    read_base: int,
    base: int,
    start: int,
    end: int,
    partial: Any,
) -> None:
    """Pieces `ticket` … `stop` of elements `start` … `end`; `partial` (pieces, rows, rows) is zero. `read` and
    `read_base` are addresses of inner loops."""
    block = max(kinds.SCALE_BLOCK, _SCRATCH_BYTES // (8 * partial.shape[1]) // kinds.SCALE_BLOCK * kinds.SCALE_BLOCK)
    block = min(block, 512)
    rows = np.zeros((partial.shape[1], block))
    scratch = np.empty(block)
    while True:
        piece = take(ticket, step)
        if piece >= stop:
            return
        begin = start + piece * PIECE
        for at in range(begin, min(end, begin + PIECE), block):
            n = min(block, end - at, begin + PIECE - at)
            origin = scratch[:n]
            if base:
                read_row(read_base, base, base, 0, at, origin)
            for k in range(first.size):
                row = rows[k][:n]
                read_row(read, first[k], second[k], kept, at, row)
                if base:
                    for e in range(n):
                        row[e] -= origin[e]
            _add_products(rows, n, partial[piece])


@njit(nogil=True, cache=True)
def _multiply_alone(*arguments):  # type: ignore[no-untyped-def]
    _multiply_pieces(*arguments)


@njit(parallel=True, nogil=True, cache=True)
def _multiply_together(workers, *arguments):  # type: ignore[no-untyped-def]
    for _ in prange(workers):
        _multiply_pieces(*arguments)


_NOWHERE = np.zeros(0, np.int64)
_MULTIPLY = Blockwise(
    _multiply_alone, _multiply_together, 0, _NOWHERE, _NOWHERE, 0, 0, 0, 0, 0, np.zeros((0, _ROWS, _ROWS))
)


def add_products(
    products: NDArray[np.float64], source: Source, start: int, stop: int, *, base: NDArray[Any] | None = None
) -> None:
    """Add the inner products of K models' elements `start` … `stop` to `products` (K, K), computed in float64.

    `base`, with the dtype of whole models, is subtracted from each model first. Without it, the models must already be
    differences. `start` is a multiple of 64, and weights are ignored. For results that are bit for bit the same, divide
    ranges at multiples of PIECE. Relative to |x|·|y|, the error of a product is at most 2^-53 times the number of
    elements, and in practice the square root of that number. About K² / 2 multiplications per element.
    """
    models = source.first.size
    rows = -(-models // _ROWS) * _ROWS
    at_once = max(1, _PARTIAL_BYTES // (8 * max(1, rows * rows)))
    for begin in range(start, stop, at_once * PIECE):
        end = min(stop, begin + at_once * PIECE)
        pieces = -(-(end - begin) // PIECE)
        partial = np.zeros((pieces, rows, rows))
        arguments = _arguments(source, base, begin, end, partial)
        _MULTIPLY.run(0, pieces, 1, _work(end - begin, models), *arguments)
        for each in partial:
            upper = np.triu(each[:models, :models])
            products += upper + np.triu(upper, 1).T


def nbytes(models: int, elements: int) -> int:
    """Memory for the inner products of this number of models, for ranges of at most `elements` elements, and for the
    distances that are computed from them."""
    rows = -(-models // _ROWS) * _ROWS
    matrix = 8 * rows * rows
    pieces = -(-elements // PIECE)
    return max(matrix, min(_PARTIAL_BYTES, pieces * matrix)) + _MATRICES * matrix


def _arguments(
    source: Source, base: NDArray[Any] | None, start: int, end: int, partial: NDArray[np.float64]
) -> tuple[Any, ...]:
    read = reader(source.kind, doubles=True).address
    read_base = 0 if base is None else reader(kinds.kind_of_dtype(base.dtype), doubles=True).address
    address = 0 if base is None else base.ctypes.data
    return (read, source.first, source.second, source.kept, read_base, address, start, end, partial)


def _work(elements: int, models: int) -> int:
    return elements * models * max(1, models // 8)


def kernels(encoding: Encoding, models: int) -> Iterator[Kernel]:
    """The kernels for comparing up to `models` updates with this encoding."""
    for encoded in encoding.segments:
        if encoded.differs:
            yield reader(kinds.kind_of(encoded), doubles=True)
            if not encoding.updates:
                yield reader(kinds.kind_of_dtype(encoded.segment.dtype), doubles=True)
            yield from _MULTIPLY.forms(_work(encoded.segment.elements, models))
