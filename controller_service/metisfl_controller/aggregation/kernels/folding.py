"""Folds models of one segment into float64 sums, and computes their mean at the end.

The outer loop is over blocks of elements, and the inner one over models. The sums of one block stay in the cache while
all available models are added to it. So each model is read from memory once, and the sums once for all of them.

Models whose loop prefetches are added in short pieces of a block. The next piece then arrives from memory while the
results of the current one are written.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from numba import carray, njit, prange
from numpy.typing import NDArray

from metisfl.wire.codecs import Encoding
from metisfl.wire.layout import Buffer
from metisfl.wire.segments import EncodedSegment
from metisfl_controller.aggregation.kernels import kinds
from metisfl_controller.aggregation.kernels.access import address_of, pointer, take
from metisfl_controller.aggregation.kernels.adders import PREFETCHED, Addresses, Sums, Weights, add_block, adder
from metisfl_controller.aggregation.kernels.schedule import Blockwise, Kernel
from metisfl_controller.aggregation.kernels.vectors import AHEAD
from metisfl_controller.aggregation.kernels.writers import write_block, writer

BLOCK = 1 << 15
"""Maximum number of elements per block: 256 KiB of sums in the level-2 cache, and ranges of 128 KiB of each model,
which are long enough for the prefetcher. Values from 2**13 to 2**15 differ by less than 5 %."""


@dataclass(frozen=True)
class Source:
    """Models of one segment and one kind: the addresses of their planes, and their weights, shape (models,).

    If models have only one plane, `second` is ignored.
    """

    kind: int
    first: Addresses
    second: Addresses
    kept: int
    weights: Weights

    @classmethod
    def of(cls, encoded: EncodedSegment, contents: Sequence[Buffer], weights: Sequence[float]) -> Source:
        """A segment of encoded sections. Their memory must exist as long as the source."""
        starts = np.array([address_of(content) for content in contents], np.int64)
        return cls(
            kinds.kind_of(encoded),
            starts + encoded.offset,
            starts + encoded.second_offset,
            encoded.kept,
            np.array(weights, np.float64),
        )

    @classmethod
    def nothing(cls) -> Source:
        """No models."""
        return cls(kinds.FLOAT32, np.zeros(0, np.int64), np.zeros(0, np.int64), 0, np.zeros(0))


@njit(nogil=True)
def _fold_blocks(
    ticket: int,
    step: int,
    stop: int,
    piece: int,
    add: int,
    first: Addresses,
    second: Addresses,
    kept: int,
    weights: Weights,
    empty: bool,
    sums: int,
    write: int,
    out: int,
    base: int,
    total: float,
    share: float,
) -> int:
    """Fold blocks until none is left. Returns the number of results that are not finite. `piece`: the elements of a
    block that are processed at a time. `add` and `write`: addresses of inner loops, or 0 if there is nothing to add or
    write."""
    finishing = write != 0
    scratch = np.empty(piece if finishing else 0, np.float64)
    bad = 0
    while True:
        start = take(ticket, step)
        if start >= stop:
            return bad
        end = min(start + step, stop)
        for at in range(start, end, piece):
            n = min(piece, end - at)
            standing = carray(pointer(sums + at * 8), n, np.float64)
            # The sums are not needed any more after the result was written, so they are not stored. Uses loops, because
            # array assignments include error messages that take seconds to compile.
            here = scratch[:n] if finishing else standing
            if empty:
                for i in range(n):
                    here[i] = 0.0
            elif finishing:
                for i in range(n):
                    here[i] = standing[i]
            if add != 0:
                add_block(add, here, first, second, kept, weights, at)
            if finishing:
                bad += write_block(write, here, total, out, base, share, at)


@njit(nogil=True, cache=True)
def _fold_alone(*arguments):  # type: ignore[no-untyped-def]
    return _fold_blocks(*arguments)


@njit(parallel=True, nogil=True, cache=True)
def _fold_together(workers, *arguments):  # type: ignore[no-untyped-def]
    bad = 0
    for _ in prange(workers):
        bad += _fold_blocks(*arguments)
    return bad


_NOTHING = np.zeros(0, np.int64)
_FOLD = Blockwise(_fold_alone, _fold_together, BLOCK, 0, _NOTHING, _NOTHING, 0, np.zeros(0), True, 0, 0, 0, 0, 1.0, 1.0)


def fold(sums: Sums, source: Source, start: int, stop: int, *, empty: bool) -> None:
    """Add `weights[k] · models[k]` to elements `start` … `stop` of `sums`, shape (n,), one model after the other.

    The result is bit for bit the same, however the models are divided into calls and threads. Values must be finite,
    and weights finite and not negative. `empty`: the sums are 0, whatever their memory contains. `start` is a multiple
    of 64. Error bound for K models: |error| ≤ K · 2^-53 · Σ |w·x|.
    """
    _run(sums, source, start, stop, empty, 0, 0, 0, 1.0, 1.0)


def finish(
    sums: Sums,
    source: Source,
    start: int,
    stop: int,
    *,
    empty: bool,
    total: float,
    out: NDArray[Any],
    base: NDArray[Any] | None = None,
    share: float = 1.0,
) -> int:
    """Like `fold`, but write the result to `out`, without changing the sums: (sums + Σ w·x) / total (+ share · base),
    rounded once to out's dtype.

    Returns the number of results that are not finite. Floating-point values are rounded to nearest even (bfloat16 below
    2^-126 twice), and integers to nearest, ties to even, and limited to the range of their dtype. Booleans are those of
    the majority. `base`: only for floating-point dtypes, with the dtype and shape of `out`.
    """
    return _run(
        sums,
        source,
        start,
        stop,
        empty,
        writer(kinds.kind_of_dtype(out.dtype)).address,
        out.ctypes.data,
        0 if base is None else base.ctypes.data,
        total,
        share,
    )


def _run(
    sums: Sums,
    source: Source,
    start: int,
    stop: int,
    empty: bool,
    write: int,
    out: int,
    base: int,
    total: float,
    share: float,
) -> int:
    models = source.weights.size
    return int(
        _FOLD.run(
            start,
            stop,
            BLOCK,
            (stop - start) * (models + 2),
            AHEAD if source.kind in PREFETCHED else BLOCK,
            adder(source.kind).address if models else 0,
            source.first,
            source.second,
            source.kept,
            source.weights,
            empty,
            sums.ctypes.data,
            write,
            out,
            base,
            float(total),
            float(share),
        )
    )


def kernels(encoding: Encoding, models: int) -> Iterator[Kernel]:
    """The kernels for folding `models` uploads with this encoding at a time, and writing the result."""
    for encoded in encoding.segments:
        if models:
            yield adder(kinds.kind_of(encoded))
        yield writer(kinds.kind_of_dtype(encoded.segment.dtype))
        yield from _FOLD.forms(encoded.segment.elements * (models + 2))
