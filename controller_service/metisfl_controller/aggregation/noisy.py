"""The mean with differential privacy for each learner (McMahan et al. 2018, arXiv 1710.06963).

    w_{t+1} = w_t + step( (Σ_k s_k · u_k + N(0, σ²C²)) / m )        s_k = min(1, C / ‖u_k‖₂)

m is the expected number of participants, because the actual number depends on each learner.
"""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.differential_privacy.randomness import PrivateRng
from metisfl.spec import FederationSpec
from metisfl.spec.aggregation import AggregationSpec
from metisfl.wire.layout import Buffer, LayoutError
from metisfl_controller.aggregation.mapped import tiles
from metisfl_controller.aggregation.rule import RuleContext, Staged
from metisfl_controller.aggregation.rules.mean import MeanOptions, WeightedMean

_TILE = 1 << 16


def effective_aggregation(spec: FederationSpec) -> AggregationSpec:
    """Return `spec.aggregation`, with the clipping norm of differential privacy if the controller clips."""
    if spec.differential_privacy is None or not spec.noise.facts.at_controller:
        return spec.aggregation
    return spec.aggregation.model_copy(update={"clip_norm": spec.differential_privacy.clip_norm})


class NoisyMean(WeightedMean):
    """The weighted mean with clipping and noise. `context.spec` must have a `clip_norm`. Creating it raises LayoutError
    if the model has tensors that are not clipped."""

    def __init__(self, context: RuleContext) -> None:
        assert context.spec.clip_norm is not None
        if not all(segment.differs for segment in context.encoding.segments):
            raise LayoutError(
                "with differential privacy's noise from the controller, all sent tensors must be trainable and "
                "floating-point, because others get no noise: replace BatchNorm by GroupNorm, or do not send it"
            )
        super().__init__(context.encoding, MeanOptions.of(context))
        self._clip_norm = float(context.spec.clip_norm)
        self._noise_multiplier: float | None = None
        self._expected = 1.0

    def charged(self, noise_multiplier: float, expected: float) -> None:
        """Allow one call of `finish`, after the caller has charged its round to the privacy budget.

        `expected` is the expected number of participants, by which the noisy sum is divided.
        """
        self._noise_multiplier = noise_multiplier
        self._expected = expected

    def divisor(self) -> float:
        return self._expected

    def fold(self, uploads: Sequence[Staged], base: Buffer | None = None) -> None:
        if self._encoding.updates:
            super().fold([replace(upload, weight=1.0) for upload in uploads], base)
        else:
            for upload in uploads:
                self._add_difference(upload, base)

    def _add_difference(self, upload: Staged, base: Buffer | None) -> None:
        """Add the clipped difference between a whole model and its base to the sums.

        The base is subtracted first, because a sum of whole models has rounding errors that depend on the participants,
        and that a small noise would not cover.
        """
        assert self._clip is not None
        scale = upload.scale * self._clip.scale(upload.content, base)
        assert base is not None
        for sums in self._sums:
            trained: NDArray[Any] = sums.encoded.segment.of(upload.content)
            before: NDArray[Any] = sums.encoded.segment.of(base)
            for start, stop in tiles(sums.values.size, read=[trained, before], written=[sums.values], tile=_TILE):
                change = trained[start:stop].astype(np.float64)
                change -= before[start:stop]
                change *= scale
                sums.values[start:stop] = change if sums.empty else np.add(change, sums.values[start:stop], out=change)
            sums.empty = False

    def _share_of_base(self, divisor: float) -> float:
        return 1.0

    def finish(self, base: Buffer | None = None, last: Sequence[Staged] = ()) -> Buffer:
        """Add Gaussian noise to the sums, and return the new model. Raises ValueError unless `charged` was called."""
        noise_multiplier = self._noise_multiplier
        self._noise_multiplier = None
        if noise_multiplier is None:
            raise ValueError("the round has not been charged to the privacy budget")

        self.fold(last, base)
        for sums in self._sums:
            for start, stop in tiles(sums.values.size, written=[sums.values], tile=_TILE):
                noise = PrivateRng().normal(scale=noise_multiplier * self._clip_norm, size=stop - start)
                sums.values[start:stop] = noise if sums.empty else sums.values[start:stop] + noise
            sums.empty = False

        self._total = self._expected  # a round without updates has a result, too
        return super().finish(base)
