"""Secure aggregation: adds up masked updates, removes the masks from their sum, and gives the federation's rule the
mean as if it were the only update.

    learners send  v_k = f_k · s_k · u_k / a_k     u_k = w_k − w_t, f_k its relative weight, s_k ≤ 1 from clipping;
                                                   a_k = 1, with FedNova the accumulated steps
    the mean is    (Σ f_k · a_k / F) · (Σ v_k / F)                                                        F = Σ f_k

which is the step of FedAvg and of FedNova. A rule of the mean family moves the model by a single update's own value, or
has its server optimiser take that as the gradient. Sums are of unsigned 32-bit integers and wrap: they are exact.

Tensors that are not trained are sent whole, as f_k · w_k, and their mean is the sum divided by F.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.secure_aggregation import fixed_point
from metisfl.secure_aggregation.masks import CHECK_WORDS, Mask, apply_masks, mask_check_values
from metisfl.secure_aggregation.packing import SPARE_WORDS, Magnitude, Packing
from metisfl.secure_aggregation.quantisation import Quantisation
from metisfl.secure_aggregation.weights import accumulated_steps
from metisfl.shared_noise import SharedSum
from metisfl.wire.codecs import Encoding
from metisfl.wire.layout import Buffer, Layout, is_float
from metisfl.wire.masked import is_quantised, masked_parts, masked_values, masked_words, quantised_tensors
from metisfl_controller.aggregation.mapped import release, tiles
from metisfl_controller.aggregation.rule import Rule, Staged

_BLOCK = 1 << 16
"""Number of elements that are processed while they are in the processor's cache."""


@dataclass(frozen=True)
class Summand:
    """Information about one update in a sum."""

    weight: float
    """The update's relative weight f_k."""

    steps: int
    """Number of batches of local training."""


class MaskedMean(Rule):
    """Adds masked updates, and passes their mean to `inner`, the federation's rule for updates without masks."""

    needs_base = True

    def __init__(
        self,
        inner: Rule,
        encoding: Encoding,
        allocate: Callable[[int], Buffer],
        local_momentum: float | None = None,
        threads: int = 1,
    ) -> None:
        """Allocate the buffers for the masked sum and for its mean.

        `encoding` describes the uploads that `inner` expects. `local_momentum` is only set for FedNova.
        """
        self.models_per_pass = inner.models_per_pass
        self._inner = inner
        self._encoding = encoding
        self._local_momentum = local_momentum
        self._threads = threads
        self._packing: Packing | None = None
        self._words = masked_words(encoding.layout)
        self._sum = masked_values(allocate(4 * (self._words + SPARE_WORDS)))
        self._mean = allocate(encoding.nbytes)
        self._empty = True
        self._opened = False

    @staticmethod
    def kept_bytes(layout: Layout) -> int:
        """Return the bytes for the masked sum and its mean, which are needed in addition to the inner rule's."""
        return 4 * (masked_words(layout) + SPARE_WORDS) + layout.nbytes

    def reset(self) -> None:
        self._empty = True
        self._opened = False
        self._inner.reset()

    def expect(self, packing: Packing | None) -> None:
        """Set the format of the uploads, before the first one of a sum."""
        self._packing = packing

    def fold(self, uploads: Sequence[Staged], base: Buffer | None = None) -> None:
        """Add masked uploads to the sum. The unsigned words wrap around, so that the masks can cancel."""
        values, check = self._values_and_check()
        vectors = [masked_values(upload.content[: values.nbytes + check.nbytes]) for upload in uploads]

        # The check words follow the values in each upload, and are added as 64-bit integers.
        check_totals = check.view(np.uint64)
        if self._empty:
            check_totals[:] = 0
        for vector in vectors:
            check_totals += vector[values.size :].view(np.uint64)

        # Add all uploads to one block of the values before going on to the next.
        for start, stop in tiles(values.size, read=vectors, written=[values]):
            for block_start in range(start, stop, _BLOCK):
                block = values[block_start : min(block_start + _BLOCK, stop)]
                if self._empty:
                    block[:] = 0
                for vector in vectors:
                    np.add(block, vector[block_start : block_start + len(block)], out=block)
        self._empty = False

    def _values_and_check(self) -> tuple[NDArray[np.uint32], NDArray[np.uint32]]:
        """Return the two parts of the masked sum: its values, and its check values, which only packing has."""
        if (packing := self._packing) is None:
            return self._sum[: self._words], self._sum[:0]
        check_start = packing.words - CHECK_WORDS
        return self._sum[:check_start], self._sum[check_start : packing.words]

    def masked_sum(self) -> Buffer:
        """The sum with its masks. It must not be modified."""
        values, check = self._values_and_check()
        return self._sum[: len(values) + len(check)].view(np.uint8)

    def take_sum(self, masked_sum: Buffer) -> None:
        """Continue with a stored sum."""
        self.masked_sum()[:] = masked_sum
        self._empty = False

    def open(
        self,
        masks: Sequence[Mask],
        learners: int,
        clipping_range: float,
        contributions: Collection[Summand],
        shared: SharedSum | None = None,
    ) -> None:
        """Remove the masks from the sum, and compute the mean update that `finish` will use.

        `learners` is the number of learners that could have contributed. Together with `clipping_range`, it determines
        how they have quantised their updates. `shared` is set if the updates are gradients with shared noise.

        Raises SecureAggregationError, and produces no mean, if valid updates cannot add up to this sum. For a packed
        sum, the error is a WrappedSumError.
        """
        shifts = () if self._packing is None else self._packing.shifts
        quantisation = shared or Quantisation(clipping_range, learners, 1 << max((0, *shifts)))

        total_weight = sum(contribution.weight for contribution in contributions)

        # With FedNova, learners have divided their updates by their steps. The mean is multiplied by the mean steps.
        scale = 1.0
        if self._local_momentum is not None:
            momentum = self._local_momentum
            weighted_steps = sum(
                contribution.weight * accumulated_steps(contribution.steps, momentum) for contribution in contributions
            )
            scale = weighted_steps / total_weight

        self._unmask(masks)
        for segment, part in masked_parts(self._encoding.layout):
            values = self._sum[part]
            means = segment.of(self._mean)
            if not is_quantised(segment):
                _restore_whole(values, means, total_weight, len(contributions))
                continue
            for start, stop in tiles(segment.elements, read=[values], written=[means], tile=_BLOCK):
                means[start:stop] = scale * quantisation.restore(values[start:stop], total_weight, len(contributions))
        self._opened = True

    def _unmask(self, masks: Sequence[Mask]) -> None:
        """Remove the masks from the sum. Afterwards, the sum has 32 bits for each value."""
        values, check = self._values_and_check()
        for start, stop in tiles(values.size, written=[values]):
            apply_masks(values[start:stop], masks, start=start, threads=self._threads)
        if self._packing is not None:
            mask_check_values(check, masks, values.size)
            self._packing.unpack(self._sum, lambda part: release(part, written=True))

    def magnitudes(self) -> list[Magnitude]:
        """Return the magnitude of each trained tensor in the sum that was opened."""
        magnitudes = []
        for position in quantised_tensors(self._encoding.layout):
            values = self._sum[position].view(np.int32)
            blocks = tiles(values.size, read=[values], tile=_BLOCK)
            magnitudes.append(Magnitude.together([Magnitude.of(values[start:stop]) for start, stop in blocks]))
        return magnitudes

    def finish(self, base: Buffer | None, last: Sequence[Staged]) -> Buffer:
        if not self._opened or last:
            raise ValueError("the sum of the updates is masked")
        return self._inner.finish(base, [Staged(self._mean, 1.0)])

    def state(self) -> Mapping[str, Buffer]:
        return self._inner.state()

    def restore(self, state: Mapping[str, Buffer]) -> None:
        self._inner.restore(state)


def _restore_whole(words: NDArray[np.uint32], into: NDArray[Any], weights: float, contributors: int) -> None:
    """Decode the fixed-point sum of a segment, and write its weighted mean to `into`. Integers are rounded."""
    for start in range(0, len(into), _BLOCK):
        block = words[start * fixed_point.PIECES : (start + _BLOCK) * fixed_point.PIECES]
        mean = fixed_point.mean_of(block, weights, contributors)
        into[start : start + _BLOCK] = mean if is_float(into.dtype) else np.rint(mean)
