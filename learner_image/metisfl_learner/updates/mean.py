"""The weighted mean of whole models, as the controller's FedAvg computes it."""

import numpy as np

from metisfl.encryption.rounding import rounded
from metisfl.wire.layout import Buffer, Layout

_BLOCK = 1 << 16
"""Number of elements that are converted to float64 at a time."""


class RunningMean:
    """Σ weight · model / Σ weight in float64, rounded once to each tensor's dtype. It takes 8 bytes for each parameter,
    however many models are added."""

    def __init__(self, layout: Layout) -> None:
        self._layout = layout
        self._sums = [np.zeros(segment.elements) for segment in layout.segments]
        self._total = 0.0

    @np.errstate(over="ignore", invalid="ignore")
    def add(self, model: Buffer, weight: float) -> None:
        """Add a model, which is a flat buffer with the layout. `weight` must be above 0."""
        self._total += weight
        for segment, sums in zip(self._layout.segments, self._sums, strict=True):
            values = segment.of(model)
            for at in range(0, sums.size, _BLOCK):
                sums[at : at + _BLOCK] += weight * values[at : at + _BLOCK].astype(np.float64)

    def result(self) -> Buffer:
        """Return the mean as a new flat buffer. It contains infinity or NaN if a sum has left the range of float64."""
        model = self._layout.allocate()
        for segment, sums in zip(self._layout.segments, self._sums, strict=True):
            values = segment.of(model)
            for at in range(0, sums.size, _BLOCK):
                values[at : at + _BLOCK] = rounded(sums[at : at + _BLOCK] / self._total, segment.dtype)
        return model
