"""All uploads of a round, processed together in tiles, for rules that need all of them at once.

If uploads are in mapped files, their memory is released after each tile, so that only one tile of each is in memory.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.wire.codecs import Encoding
from metisfl.wire.layout import Buffer
from metisfl.wire.segments import EncodedSegment
from metisfl_controller.aggregation.kernels import products, ranks
from metisfl_controller.aggregation.kernels.folding import Source, finish
from metisfl_controller.aggregation.mapped import tiles
from metisfl_controller.aggregation.sums import planes_in_files, require_finite

TILE = 1 << 20
"""Maximum number of elements per tile: 8 MiB of sums."""

TILE_BYTES = 1 << 27
"""Maximum size of a tile over all uploads, unless that is less than one piece of the kernels."""

Array = NDArray[Any]
Floats = NDArray[np.float64]
_Write = Callable[[Source, int, int, Array, Array | None], int]
_SumOf = Callable[[Source, int, int, Floats], None]


@dataclass(frozen=True)
class Gathered:
    """K uploads in their encoded form, and the base that they were trained from.

    *Updates* are the changes that training made to trainable floating-point tensors, relative to the base: one vector
    for each upload, whether it contains the update or a whole model. All other tensors, such as running means and
    counters, are not part of updates.
    """

    encoding: Encoding
    contents: Sequence[Buffer]
    base: Buffer | None

    def __len__(self) -> int:
        return len(self.contents)

    def inner_products(self) -> Floats:
        """Return the inner products of all pairs of updates, shape (K, K). The uploads are read once.

        If the norm of an update is out of the range of float64, its row and column contain infinities or NaN.
        """
        gram_matrix = np.zeros((len(self), len(self)))
        for encoded in self._update_segments():
            base = None if self.encoding.updates else self._base_of(encoded)
            source = Source.of(encoded, self.contents, [1.0] * len(self))
            for start, stop in self._tiles(encoded, read=[base]):
                products.add_products(gram_matrix, source, start, stop, base=base)
        return gram_matrix

    def combine(self, weights: Floats, total: float, model: Buffer) -> None:
        """Write base + Σ_k weights[k] · update_k / total to the trainable floating-point tensors of a model.

        One pass over the uploads whose weight is not 0. Weights (K,) are not negative.
        """
        weighted_uploads = self._subset(np.flatnonzero(weights))
        weights = weights[weights != 0]

        # A weighted sum of whole models already contains a share of the base, so only the missing share is added.
        base_share = 1.0 if self.encoding.updates else 1.0 - float(weights.sum()) / total

        def write(source: Source, start: int, stop: int, out: Array, base: Array | None) -> int:
            return finish(_NO_SUMS, source, start, stop, empty=True, total=total, out=out, base=base, share=base_share)

        for encoded in self._update_segments():
            weighted_uploads._write_segment(encoded, weights, model, write, with_base=base_share != 0)

    def mean_of_ranks(self, low: int, high: int, model: Buffer, segments: Sequence[EncodedSegment]) -> None:
        """Sort the uploads' values of each coordinate, and write the mean of a range of them to `model`.

        The range is from position `low` up to, but not including, position `high`. The uploads are read once.
        """

        def sum_of(source: Source, start: int, stop: int, sums: Floats) -> None:
            ranks.sum_ranks(source, start, stop, low, high, sums)

        self._write_means(segments, model, sum_of, high - low)

    def mean_around_median(self, chosen: Sequence[int], width: int, model: Buffer) -> None:
        """Write to `model`, for each coordinate, the mean of the `width` values that are closest to the median.

        Only the `chosen` uploads count, and only trainable floating-point tensors are written. The uploads are read
        once.
        """

        def sum_of(source: Source, start: int, stop: int, sums: Floats) -> None:
            ranks.sum_around_median(source, start, stop, width, sums)

        self._subset(chosen)._write_means(self._update_segments(), model, sum_of, width)

    def median(self, model: Buffer, segments: Sequence[EncodedSegment]) -> None:
        """Write the median of each coordinate. For an even number of values, this is the mean of the middle two."""
        lower_middle = (len(self) - 1) // 2
        upper_middle = len(self) // 2
        self.mean_of_ranks(lower_middle, upper_middle + 1, model, segments)

    def write_other_tensors(self, model: Buffer) -> None:
        """Write the median of all uploads to the tensors of `model` that are not part of updates.

        The median keeps an upload that a rule has selected from bringing in harmful values through these tensors.
        """
        self.median(model, [encoded for encoded in self.encoding.segments if not encoded.differs])

    def _update_segments(self) -> list[EncodedSegment]:
        """Return the segments that are part of updates: those of trainable floating-point tensors."""
        return [encoded for encoded in self.encoding.segments if encoded.differs]

    def _subset(self, chosen: Iterable[int]) -> Gathered:
        return replace(self, contents=[self.contents[k] for k in chosen])

    def _base_of(self, encoded: EncodedSegment) -> Array:
        """Return a segment of the base model. Raises ValueError if there is no base."""
        if self.base is None:
            raise ValueError("updates are differences: the model that they were made from is needed")
        return encoded.segment.of(self.base)

    def _tiles(
        self, encoded: EncodedSegment, *, read: Sequence[Array | None], written: Sequence[Array] = ()
    ) -> Iterator[tuple[int, int]]:
        """Ranges of a segment's elements to process one after the other. They end at borders of the kernels' pieces."""
        elements = encoded.segment.elements
        bytes_of_all_uploads = len(self) * encoded.nbytes

        # A tile covers about TILE_BYTES of all uploads together.
        fitting_elements = TILE_BYTES * elements // max(1, bytes_of_all_uploads)
        pieces_per_tile = max(1, fitting_elements // products.PIECE)
        tile = min(TILE, pieces_per_tile * products.PIECE)
        return tiles(elements, read=[*planes_in_files(encoded, self.contents), *read], written=written, tile=tile)

    def _write_means(self, segments: Sequence[EncodedSegment], model: Buffer, sum_of: _SumOf, count: int) -> None:
        """Write the means of selected values to `model`. `sum_of` adds up `count` values for each coordinate."""
        longest_segment = max((encoded.segment.elements for encoded in segments), default=0)
        scratch = np.empty(min(TILE, longest_segment))

        def write(source: Source, start: int, stop: int, out: Array, base: Array | None) -> int:
            sums = scratch[: stop - start]
            sum_of(source, start, stop, sums)
            base_part = None if base is None else base[start:stop]
            return finish(
                sums, _NO_MODELS, 0, sums.size, empty=False, total=float(count), out=out[start:stop], base=base_part
            )

        for encoded in segments:
            with_base = self.encoding.updates and encoded.differs
            self._write_segment(encoded, np.ones(len(self)), model, write, with_base=with_base)

    def _write_segment(
        self, encoded: EncodedSegment, weights: Floats, model: Buffer, write: _Write, *, with_base: bool
    ) -> None:
        """Fill one segment of `model` by calling `write` for each of its tiles.

        `write` returns how many of its results are not finite. Raises ValueError if there are any.
        """
        source = Source.of(encoded, self.contents, weights.tolist())
        out = encoded.segment.of(model)
        base = self._base_of(encoded) if with_base else None
        non_finite_count = 0
        for start, stop in self._tiles(encoded, read=[base], written=[out]):
            non_finite_count += write(source, start, stop, out, base)
        require_finite(non_finite_count, out)


_NO_SUMS = np.empty(0)
_NO_MODELS = Source.nothing()
