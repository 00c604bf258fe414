"""Computes order statistics of every coordinate over many models in one pass.

A block of each model becomes a row of a scratch matrix that stays in the cache. A sorting network sorts all columns, a
vector of columns at a time, without branches that depend on the values.
"""

from collections.abc import Iterator, Sequence
from typing import Any

import numpy as np
from numba import njit, prange
from numpy.typing import NDArray

from metisfl.wire.segments import EncodedSegment
from metisfl_controller.aggregation.kernels import kinds
from metisfl_controller.aggregation.kernels.access import take
from metisfl_controller.aggregation.kernels.extremes import larger, smaller
from metisfl_controller.aggregation.kernels.folding import Source
from metisfl_controller.aggregation.kernels.inner_loops import InnerLoop
from metisfl_controller.aggregation.kernels.networks import Pairs, sorting_network
from metisfl_controller.aggregation.kernels.readers import SINGLES, read_row, reader
from metisfl_controller.aggregation.kernels.schedule import Blockwise, Kernel

Sums = NDArray[np.float64]

_SCRATCH_BYTES = 1 << 15
"""Size of the matrix. It fits in the level-1 cache, unless its rows would become too short."""


@njit(nogil=True)
def _exchange(lower: Any, upper: Any) -> None:
    for i in range(lower.size):
        a, b = lower[i], upper[i]
        lower[i], upper[i] = smaller(a, b), larger(a, b)


@njit(nogil=True)
def _sum_ranks(rows: Any, low: int, high: int, sums: Any) -> None:
    for i in range(sums.size):
        sums[i] = 0.0
    for rank in range(low, high):
        row = rows[rank][: sums.size]
        for i in range(sums.size):
            sums[i] += np.float64(row[i])


@njit(nogil=True)
def _sum_around_median(rows: Any, width: int, starts: Any, sums: Any) -> None:
    """The sums of each column's `width` values that are closest to its median.

    These values are consecutive in sorted order. Moving their window up by one is an improvement as long as the value
    that enters is closer to the median than the one that leaves. After that, it never is again, so each column can
    decide this separately in each step. The values are summed at the end, because a huge value that has left the window
    would have removed digits of the others.
    """
    n = sums.size
    first = starts[:n]
    below, above = rows[(rows.shape[0] - 1) // 2][:n], rows[rows.shape[0] // 2][:n]
    for i in range(n):
        first[i], sums[i] = 0, 0.0
    for start in range(rows.shape[0] - width):
        leaves, enters = rows[start][:n], rows[start + width][:n]
        for i in range(n):
            median = 0.5 * np.float64(below[i]) + 0.5 * np.float64(above[i])
            closer = np.float64(enters[i]) - median < median - np.float64(leaves[i])
            first[i] += 1 if closer else 0
    for rank in range(rows.shape[0]):
        row = rows[rank][:n]
        for i in range(n):
            inside = first[i] <= rank and rank < first[i] + width
            sums[i] += np.float64(row[i]) if inside else 0.0


@njit(nogil=True)
def _rank_blocks(
    ticket: int,
    step: int,
    stop: int,
    zero: Any,
    read: int,
    first: Any,
    second: Any,
    kept: int,
    network: Pairs,
    low: int,
    high: int,
    around_median: bool,
    start: int,
    sums: Sums,
) -> None:
    """`zero`: a value with the dtype of the rows. `read`: the address of the loop that fills them."""
    rows = np.full((first.size, step), zero)
    starts = np.empty(step, np.int64)
    while True:
        at = take(ticket, step)
        if at >= stop:
            return
        n = min(step, stop - at)
        for k in range(first.size):
            read_row(read, first[k], second[k], kept, at, rows[k][:n])
        for c in range(network.shape[0]):
            _exchange(rows[network[c, 0]][:n], rows[network[c, 1]][:n])
        here = sums[at - start : at - start + n]
        if around_median:
            _sum_around_median(rows, high - low, starts, here)
        else:
            _sum_ranks(rows, low, high, here)


@njit(nogil=True, cache=True)
def _rank_alone(*arguments):  # type: ignore[no-untyped-def]
    _rank_blocks(*arguments)


@njit(parallel=True, nogil=True, cache=True)
def _rank_together(workers, *arguments):  # type: ignore[no-untyped-def]
    for _ in prange(workers):
        _rank_blocks(*arguments)


_NOWHERE = np.zeros(0, np.int64)
_RANKS = {
    zero.dtype: Blockwise(
        _rank_alone,
        _rank_together,
        zero,
        0,
        *(_NOWHERE, _NOWHERE, 0, sorting_network(0, 0, 0), 0, 0, False, 0, np.zeros(0)),
    )
    for zero in (np.float32(0), np.float64(0))
}
"""By the dtype of the rows."""


def sum_ranks(source: Source, start: int, stop: int, low: int, high: int, sums: Sums) -> None:
    """For elements `start` … `stop`, the sum of the values with ranks `low` … `high` (exclusive, of 0 … K).

    So the median of K models is the mean of ranks (K - 1) // 2 … K // 2 + 1, and a mean trimmed by b on each side that
    of ranks b … K - b. `sums`, float64 with shape (stop - start,), is overwritten. `start` is a multiple of 64, and
    weights are ignored. About K · log2(K)² / 4 comparisons per element. The error of a sum is at most K · 2^-53 · Σ
    |x|.
    """
    _run(source, start, stop, sorting_network(source.first.size, low, high), low, high, False, sums)


def sum_around_median(source: Source, start: int, stop: int, width: int, sums: Sums) -> None:
    """The same for each element's `width` values that are closest to its median. Of equally close values, the smaller
    one is used."""
    models = source.first.size
    _run(source, start, stop, sorting_network(models, 0, models), 0, width, True, sums)


def _run(
    source: Source, start: int, stop: int, network: Pairs, low: int, high: int, around_median: bool, sums: Sums
) -> None:
    zero, models = _zero(source.kind), source.first.size
    block = max(kinds.SCALE_BLOCK, _SCRATCH_BYTES // (models * zero.nbytes) // kinds.SCALE_BLOCK * kinds.SCALE_BLOCK)
    read = _reader(source.kind).address
    _RANKS[zero.dtype].run(
        start,
        stop,
        block,
        (stop - start) * max(models, len(network)),
        zero,
        read,
        source.first,
        source.second,
        source.kept,
        network,
        low,
        high,
        around_median,
        start,
        sums,
    )


def _zero(kind: int) -> Any:
    """A value with the dtype of the rows for models of this kind."""
    return np.float32(0) if kind in SINGLES else np.float64(0)


def _reader(kind: int) -> InnerLoop:
    return reader(kind, doubles=kind not in SINGLES)


def kernels(segments: Sequence[EncodedSegment], models: int) -> Iterator[Kernel]:
    """The kernels for ranking the values of these segments for up to `models` uploads."""
    most = max(models, len(sorting_network(models, 0, models)))
    for encoded in segments:
        kind = kinds.kind_of(encoded)
        yield _reader(kind)
        yield from _RANKS[_zero(kind).dtype].forms(encoded.segment.elements * most)
