"""Norm clipping: limits how far an update can move the model.

    s = min(1, bound / ‖u‖₂),    u = w − w_t over all trainable floating-point tensors together

Longer updates are scaled down to the bound before they are folded. Their weight in the mean does not change. This
limits what a single learner can do in a round, accidentally or on purpose (Sun et al. 2019, arXiv 1911.07963, "norm
thresholding").
"""

import math

from metisfl.wire.codecs import Encoding
from metisfl.wire.layout import Buffer
from metisfl_controller.aggregation.kernels import kinds
from metisfl_controller.aggregation.kernels.norms import squared_norm


class NormClip:
    """Computes the factor that scales an upload's update down to a maximum norm."""

    def __init__(self, bound: float, encoding: Encoding) -> None:
        """Clip uploads with this `encoding` to the norm `bound`, which must be above 0."""
        self._bound = bound
        self._encoding = encoding

    def scale(self, content: Buffer, base: Buffer | None) -> float:
        """Return the factor, from 0 to 1, that scales an upload's update down to the bound.

        `base` is the model from which the learner has trained. It is only needed if the upload is a whole model.
        """
        norm = math.sqrt(self._squared_norm(content, base))
        return 1.0 if norm <= self._bound else self._bound / norm

    def _squared_norm(self, content: Buffer, base: Buffer | None) -> float:
        kinds.require(content, self._encoding.nbytes, "an upload")
        if self._encoding.updates:
            base = None
        elif base is None:
            raise ValueError("clipping needs the model that an update was trained from")
        squares = []
        for encoded in self._encoding.segments:
            if encoded.differs:
                subtracted = None if base is None else encoded.segment.of(base)
                squares.append(squared_norm(encoded, content, subtracted))
        return sum(squares)  # math.fsum raises if finite terms overflow
