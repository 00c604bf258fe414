"""The arithmetic of the codecs in NumPy: the reference for the controller's kernels, and the implementation for
learners.

All functions work in tiles, so that no temporary array is as large as a model (except TopK's magnitudes). Source arrays
are flat and have a floating-point dtype. `metisfl.wire.codecs` describes each form and its accuracy.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import ml_dtypes
import numpy as np
from numpy.typing import NDArray

from metisfl.arithmetic import ceil_div

BLOCK = 64
"""Number of Int8 or Int4 elements that share a scale."""

LARGEST_SCALE = np.nextafter(np.finfo(np.float32).max / np.float32(127), np.float32(0))
"""The largest scale of Int8. It is just below the largest float32 / 127, which times 127 would round to infinity."""

LARGEST_INT4_SCALE = np.finfo(np.float32).max / np.float32(8)
"""The largest scale of Int4. Every code times this is finite, also -8, which `to_int4` never writes."""

SMALLEST_SCALE = np.finfo(np.float32).tiny
"""The smallest scale. A block with a smaller one becomes zero, because subnormal scales are too coarse to divide by."""

_TILE = 1 << 16
"""Number of elements per tile: a multiple of BLOCK, with temporary arrays that fit the cache."""

_BLOCK_STARTS = np.arange(0, _TILE, BLOCK)

# The exponents of normal float16 numbers, with the bias of float32.
_SMALLEST_HALF_EXPONENT = 127 - 14
_LARGEST_HALF_EXPONENT = 127 + 15

_SMALLEST_HALF_EXPONENTS = np.full(_TILE, _SMALLEST_HALF_EXPONENT, np.uint32)
"""A tile of that exponent, because `np.maximum` is several times as fast with an array as with a number."""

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
        """Yield each tile's slice with its values, rounded once to float32. The values must not be modified."""
        for tile, values in self.wide_tiles():
            with np.errstate(over="ignore"):
                yield tile, values.astype(np.float32, copy=False)

    def wide_tiles(self) -> Iterator[tuple[slice, Array]]:
        """Yield each tile's slice with its values, in float64 if they are float64 and else in float32.

        The values must not be modified.
        """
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
    """Write the exact values in the model's own dtype, or their difference to the base, rounded to nearest even."""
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
    """Round to nearest even, and to infinity outside of float16's range.

    NumPy converts one value at a time, and subnormal results, which are common in updates, take longest. Here, an
    addition does the rounding: float32 has 13 more bits, so a number that is 2^13 times as large as x has the spacing
    that float16 has at x. If that number has float16's exponent in its low bits, the sum's low bits are the result.
    """
    scratch = np.empty((2, min(_TILE, source.size)), np.float32)
    for tile, values in source.tiles():
        out = halves[tile]
        magnitudes, addend = scratch[:, : values.size]
        bits = addend.view(np.uint32)
        np.right_shift(np.abs(values, out=magnitudes).view(np.uint32), 23, out=bits)
        if bits.max() > _LARGEST_HALF_EXPONENT:
            with np.errstate(over="ignore", under="ignore"):
                out.view(np.float16)[...] = values
            continue

        # Build the addend from each exponent, add the magnitude, and keep the sum's low 16 bits.
        np.maximum(bits, _SMALLEST_HALF_EXPONENTS[: bits.size], out=bits)
        bits *= 1 << 23 | 1 << 10
        bits += (13 << 23) - (_SMALLEST_HALF_EXPONENT << 10)
        addend += magnitudes
        np.copyto(out, bits, casting="unsafe")
        # Restore the signs.
        out |= np.multiply(np.signbit(values).view(np.uint8), 1 << 15, dtype=np.uint16)


def from_float16(halves: NDArray[np.uint16], out: Array) -> None:
    for tile in tiles(out.size):
        out[tile] = halves[tile].view(np.float16)


def to_int8(source: Floats, codes: NDArray[np.int8], scales: NDArray[np.float32]) -> None:
    """Encode values as Int8: codes = round(x / scale) to nearest even, with scale = max|x| / 127 of each block.

    All arithmetic is in float32.

    A block with NaN or infinity gets the scale NaN and codes 0. A block whose values are too small gets scale 0 and
    codes 0.
    """
    for tile, rounded in _quantized(source, scales, _int8_scales):
        codes[tile] = rounded[: tile.stop - tile.start]


def _int8_scales(largest: Array) -> Array:
    return np.where(np.isfinite(largest), np.minimum(largest / np.float32(127), LARGEST_SCALE), np.float32(np.nan))


def _int4_scales(largest: Array) -> Array:
    scale = largest / np.float32(7)
    return np.where(scale <= LARGEST_INT4_SCALE, scale, np.float32(np.nan))


def _quantized(
    source: Floats, scales: NDArray[np.float32], scales_of: Callable[[Array], Array]
) -> Iterator[tuple[slice, NDArray[np.float32]]]:
    """Fill `scales`, and yield each tile's codes, padded to whole blocks. The next tile overwrites them.

    `scales_of`: the scales for the blocks' largest magnitudes, with NaN for blocks that cannot be encoded.
    """
    scratch = np.empty(min(_TILE, BLOCK * scales.size), np.float32)
    for tile, values in source.tiles():
        if values.size % BLOCK:
            values = np.pad(values, (0, -values.size % BLOCK))
        codes = scratch[: values.size]
        blocks = values.size // BLOCK

        # Magnitudes are ordered like their bits, with NaN as the largest. This is four times as fast as max(axis=1).
        largest = np.maximum.reduceat(np.abs(values, out=codes).view(np.int32), _BLOCK_STARTS[:blocks])
        with np.errstate(all="ignore"):
            scale = scales_of(largest.view(np.float32))
            np.divide(values.reshape(blocks, BLOCK), scale[:, None], out=codes.reshape(blocks, BLOCK))
            # Blocks whose scale is too small or NaN get the code 0.
            scale[scale < SMALLEST_SCALE] = 0
            codes.reshape(blocks, BLOCK)[~(scale > 0)] = 0
        scales[tile.start // BLOCK : tile.start // BLOCK + blocks] = scale
        yield tile, np.rint(codes, out=codes)


def from_int8(codes: NDArray[np.int8], scales: NDArray[np.float32], out: Array) -> None:
    """Decode Int8: x = code · scale, in float32."""
    for tile in tiles(out.size):
        tile_scales = scales[tile.start // BLOCK : ceil_div(tile.stop, BLOCK)]
        element_scales = np.repeat(tile_scales, BLOCK)[: tile.stop - tile.start]
        with np.errstate(over="ignore", under="ignore"):
            out[tile] = codes[tile].astype(np.float32) * element_scales


def to_int4(source: Floats, pairs: NDArray[np.uint8], scales: NDArray[np.float32]) -> None:
    """Encode values as Int4: codes = round(x / scale) to nearest even, with scale = max|x| / 7 of each block.

    All arithmetic is in float32. `pairs`, shape (ceil(n / 2),), gets two codes in each byte, in two's complement, with
    the first in the low bits.

    A block with NaN, infinity or a scale above LARGEST_INT4_SCALE gets the scale NaN and codes 0. A block whose values
    are too small gets scale 0 and codes 0.
    """
    for tile, rounded in _quantized(source, scales, _int4_scales):
        two = rounded.astype(np.int8).view(np.uint16)
        two &= 0x0F0F
        two |= two >> 4
        packed = pairs[tile.start // 2 : ceil_div(tile.stop, 2)]
        np.copyto(packed, two[: packed.size], casting="unsafe")


def from_int4(pairs: NDArray[np.uint8], scales: NDArray[np.float32], out: Array, base: Array | None = None) -> None:
    """Decode Int4 into `out`: x = code · scale, in float32.

    With `base`, which has the dtype and shape of `out`, the result is base + x. That sum is computed in float64 if that
    is the dtype, and otherwise in float32 and then rounded to the dtype.
    """
    for tile in tiles(out.size):
        scale = scales[tile.start // BLOCK : ceil_div(tile.stop, BLOCK)]
        code_pairs = np.zeros(scale.size * BLOCK // 2, np.uint16)
        packed = pairs[tile.start // 2 : ceil_div(tile.stop, 2)]
        code_pairs[: packed.size] = packed

        # Each code goes to the high bits of its own byte, from where a shift extends its sign.
        code_pairs <<= 4
        code_pairs |= code_pairs << 4
        codes = code_pairs.view(np.int8)
        codes >>= 4

        with np.errstate(all="ignore"):
            values = np.multiply(codes.reshape(-1, BLOCK), scale[:, None]).reshape(-1)[: tile.stop - tile.start]
            if base is None:
                out[tile] = values
            else:
                np.add(base[tile], values, out=out[tile], casting="unsafe")


def to_topk(source: Floats, indices: NDArray[np.uint32], values: NDArray[np.float32]) -> None:
    """Write the `indices.size` elements with the largest magnitudes to `indices` and `values`, in order of index.

    NaN counts as infinite. Of equal magnitudes, the first elements are used. Needs 4 bytes of temporary memory per
    element.
    """
    kept = indices.size
    if not kept:
        return

    # Find the smallest magnitude that is kept, and how many elements with exactly that magnitude are kept.
    magnitudes = np.empty(source.size, np.float32)
    for tile, part in source.tiles():
        magnitudes[tile] = _magnitudes(part)
    magnitudes.partition(source.size - kept)
    threshold = magnitudes[source.size - kept]
    ties_left = kept - int(np.count_nonzero(magnitudes[source.size - kept :] > threshold))
    del magnitudes

    # Collect the elements above the threshold, and the first ones that equal it.
    filled = 0
    for tile, part in source.tiles():
        tile_magnitudes = _magnitudes(part)
        equal = np.flatnonzero(tile_magnitudes == threshold)[:ties_left]
        ties_left -= equal.size
        chosen = np.sort(np.concatenate((np.flatnonzero(tile_magnitudes > threshold), equal)))
        indices[filled : filled + chosen.size] = chosen + tile.start
        values[filled : filled + chosen.size] = part[chosen]
        filled += chosen.size


def from_topk(indices: NDArray[np.uint32], values: NDArray[np.float32], out: Array) -> None:
    """Write the values at their indices, and zero everywhere else."""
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
