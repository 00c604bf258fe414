"""The arithmetic of the codecs in NumPy: the reference for the controller's kernels, and the implementation for
learners.

All functions work in tiles, so that no temporary array is as large as a model (except TopK's magnitudes). Source arrays
are flat and have a floating-point dtype. `metisfl.wire.codecs` describes each form and its accuracy.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import ml_dtypes
import numpy as np
from numpy.typing import NDArray

BLOCK = 64
"""Number of Int8 elements that share a scale."""

LARGEST_SCALE = np.nextafter(np.finfo(np.float32).max / np.float32(127), np.float32(0))
"""127 times the quotient itself would be rounded to infinity."""

SMALLEST_SCALE = np.finfo(np.float32).tiny
"""Subnormal scales are not precise enough to divide by. Such a block becomes zero."""

_TILE = 1 << 16
"""Number of elements per tile: a multiple of BLOCK, with temporary arrays that fit the cache."""

BFLOAT16 = np.dtype(ml_dtypes.bfloat16)

Array = NDArray[Any]


@dataclass(frozen=True)
class Floats:
    """The values to encode, `model` or `model` − `base`, as float32 tiles."""

    model: Array
    base: Array | None = None

    @property
    def size(self) -> int:
        return self.model.size

    def tiles(self) -> Iterator[tuple[slice, NDArray[np.float32]]]:
        """Ranges with their values, rounded once to float32. They must not be modified."""
        for tile, values in self.wide_tiles():
            with np.errstate(over="ignore"):
                yield tile, values.astype(np.float32, copy=False)

    def wide_tiles(self) -> Iterator[tuple[slice, Array]]:
        """Ranges with their values, in float64 if they are float64 and else in float32. They must not be modified."""
        # At least float32, so that differences of 16-bit floats are only rounded once.
        wide = np.float64 if self.model.dtype == np.float64 else np.float32
        for tile in tiles(self.size):
            values = self.model[tile].astype(wide, copy=False)
            if self.base is not None:
                # Callers refuse weights that have diverged. Here, they only have to remain recognisable.
                with np.errstate(over="ignore", invalid="ignore"):
                    values = values - self.base[tile].astype(wide, copy=False)
            yield tile, values


def tiles(size: int) -> Iterator[slice]:
    """Consecutive ranges of a flat array with `size` elements."""
    for start in range(0, size, _TILE):
        yield slice(start, min(size, start + _TILE))


def to_raw(source: Floats, out: Array) -> None:
    """In the model's own dtype: the exact values, or the difference to the base, rounded to nearest even."""
    if source.base is None:
        out[...] = source.model
        return
    # NumPy subtracts 16-bit floats in float32, as `wide_tiles` does.
    with np.errstate(over="ignore", invalid="ignore"):
        np.subtract(source.model, source.base, out=out)


def to_bfloat16(source: Floats, halves: NDArray[np.uint16]) -> None:
    """Round to nearest even, and to infinity outside of bfloat16's range."""
    out = halves.view(BFLOAT16)
    for tile, values in source.tiles():
        out[tile] = values


def from_bfloat16(halves: NDArray[np.uint16], out: Array) -> None:
    # Converted through float32, without loss, because bfloat16 cannot be converted to every dtype directly.
    for tile in tiles(out.size):
        out[tile] = halves[tile].view(BFLOAT16).astype(np.float32)


def to_float16(source: Floats, halves: NDArray[np.uint16]) -> None:
    """Round to nearest even, and to infinity outside of float16's range."""
    out = halves.view(np.float16)
    for tile, values in source.tiles():
        with np.errstate(over="ignore", under="ignore"):
            out[tile] = values


def from_float16(halves: NDArray[np.uint16], out: Array) -> None:
    for tile in tiles(out.size):
        out[tile] = halves[tile].view(np.float16)


def to_int8(source: Floats, codes: NDArray[np.int8], scales: NDArray[np.float32]) -> None:
    """codes = round(x / scale) to nearest even, scale = max|x| / 127 of each block, all in float32.

    A block with NaN or infinity gets the scale NaN and codes 0. A block whose values are too small gets scale 0 and
    codes 0.
    """
    for tile, values in source.tiles():
        blocks = -(-values.size // BLOCK)
        padded = np.zeros((blocks, BLOCK), np.float32)
        padded.reshape(-1)[: values.size] = values
        with np.errstate(invalid="ignore", under="ignore"):
            scale = np.abs(padded).max(axis=1) / np.float32(127)
        finite = np.isfinite(scale)
        scale = np.minimum(scale, LARGEST_SCALE)
        scale[finite & (scale < SMALLEST_SCALE)] = 0
        usable = finite & (scale > 0)
        divisor = np.where(usable, scale, np.float32(1))[:, None]
        padded[~usable] = 0
        np.rint(np.divide(padded, divisor, out=padded), out=padded)
        codes[tile] = padded.reshape(-1)[: values.size]
        scale[~finite] = np.nan
        scales[tile.start // BLOCK : tile.start // BLOCK + blocks] = scale


def from_int8(codes: NDArray[np.int8], scales: NDArray[np.float32], out: Array) -> None:
    """x = code · scale, in float32."""
    for tile in tiles(out.size):
        each = np.repeat(scales[tile.start // BLOCK : -(-tile.stop // BLOCK)], BLOCK)[: tile.stop - tile.start]
        with np.errstate(over="ignore", under="ignore"):
            out[tile] = codes[tile].astype(np.float32) * each


def to_topk(source: Floats, indices: NDArray[np.uint32], values: NDArray[np.float32]) -> None:
    """The `indices.size` elements with the largest magnitudes, in increasing order of index. NaN counts as infinite. Of
    equal magnitudes, the first elements are used. Needs 4 bytes of temporary memory per element."""
    kept = indices.size
    if not kept:
        return
    magnitudes = np.empty(source.size, np.float32)
    for tile, part in source.tiles():
        magnitudes[tile] = _magnitudes(part)
    magnitudes.partition(source.size - kept)
    threshold = magnitudes[source.size - kept]
    ties = kept - int(np.count_nonzero(magnitudes[source.size - kept :] > threshold))
    del magnitudes
    filled = 0
    for tile, part in source.tiles():
        these = _magnitudes(part)
        equal = np.flatnonzero(these == threshold)[:ties]
        ties -= equal.size
        chosen = np.sort(np.concatenate((np.flatnonzero(these > threshold), equal)))
        indices[filled : filled + chosen.size] = chosen + tile.start
        values[filled : filled + chosen.size] = part[chosen]
        filled += chosen.size


def from_topk(indices: NDArray[np.uint32], values: NDArray[np.float32], out: Array) -> None:
    """Zero everywhere except at the indices."""
    out[...] = 0
    with np.errstate(over="ignore", under="ignore"):
        out[indices] = values


def rising(indices: NDArray[np.uint32], size: int) -> bool:
    """Whether indices are strictly increasing and less than `size`."""
    for tile in tiles(indices.size):
        part = indices[max(0, tile.start - 1) : tile.stop]
        if not (part[1:] > part[:-1]).all():
            return False
    return not indices.size or int(indices[-1]) < size


def first_not_finite(values: Array) -> int | None:
    """Index of the first element of a flat floating-point array that is NaN or infinite; None if all are finite."""
    for tile in tiles(values.size):
        # NumPy warns about signalling NaNs, which this function looks for.
        with np.errstate(invalid="ignore"):
            finite = np.isfinite(values[tile])
        if not finite.all():
            return int(tile.start + np.argmin(finite))
    return None


def _magnitudes(values: NDArray[np.float32]) -> NDArray[np.float32]:
    magnitudes = np.abs(values)
    magnitudes[np.isnan(magnitudes)] = np.inf
    return magnitudes
