"""Geometric median of the updates (RFA, robust federated aggregation).

    v = argmin_v Σ_k p_k · ‖u_k − v‖,  w_{t+1} = w_t + v   (Pillutla, Kakade, Harchaoui 2019, arXiv 1912.13445)

by the smoothed Weiszfeld algorithm (their algorithm 2): v ← Σ_k β_k · u_k / Σ_k β_k, β_k = p_k / max(ν, ‖u_k − v‖).
Every iterate is a weighted mean of the updates, and its distances follow from their inner products (`Span`), so
iterations read no upload. They begin at the mean of the updates shortened to their median norm: unlike the plain mean,
no attacker can move that far, and unlike the base, no attacker can sit on it, where iterations would stick.

Norms are over all trainable floating-point tensors together; all other tensors take the coordinate median over all
uploads. Weights p_k are those of `aggregation.weighting`; with Participants no learner can claim more than one voice.
Parameters: `geometricMedian.iterations`, `geometricMedian.smoothing`, ν. Breakdown point: attackers with less than half
of the weight; v then stays within a constant times the largest distance of an honest update to the honest mean.
Cost: two passes, the first with K² / 2 multiplications an element.
"""

from collections.abc import Callable, Sequence
from typing import ClassVar, Self

import numpy as np

from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.spec.robust import GeometricMedianSpec
from metisfl.wire.codecs import Encoding
from metisfl.wire.layout import Buffer, aligned_zeros
from metisfl_controller.aggregation.gathered import Gathered
from metisfl_controller.aggregation.rule import RuleContext
from metisfl_controller.aggregation.rules.distances import Floats, Span
from metisfl_controller.aggregation.rules.gathering import GatheringRule


class GeometricMedian(GatheringRule):
    """Aggregates with the geometric median. The accuracy depends on the number of iterations. Each brings the result
    closer to the minimum. There is no test for convergence."""

    implements: ClassVar[AggregationRule] = AggregationRule.GEOMETRIC_MEDIAN
    compares: ClassVar[bool] = True

    def __init__(
        self,
        encoding: Encoding,
        *,
        iterations: int,
        smoothing: float,
        allocate: Callable[[int], Buffer] = aligned_zeros,
    ) -> None:
        """Create the rule. `smoothing` is ν > 0, the smallest distance by which a weight is divided."""
        super().__init__(encoding, allocate=allocate)
        self._iterations = iterations
        self._smoothing = smoothing

    @classmethod
    def of(cls, context: RuleContext) -> Self:
        median = context.spec.geometric_median or GeometricMedianSpec()
        return cls(
            context.encoding, iterations=median.iterations, smoothing=float(median.smoothing), allocate=context.allocate
        )

    def aggregate(self, uploads: Gathered, weights: Sequence[float], model: Buffer) -> None:
        span = Span(uploads.inner_products())
        beta = weiszfeld(span, np.array(weights), self._iterations, self._smoothing)
        uploads.combine(beta, float(beta.sum()), model)
        uploads.write_other_tensors(model)


def weiszfeld(span: Span, weights: Floats, iterations: int, smoothing: float) -> Floats:
    """Return the weights β (K,) with which the K updates u_k average to their geometric median.

    The median is v = Σ_k β_k · u_k / Σ_k β_k, and no β_k is negative. `weights` are the learners' weights p_k, and
    `smoothing` is ν, the smallest distance by which a weight is divided. An update whose norm is out of the range of
    float64 gets β_k = 0. Raises ValueError if that is true of all updates.
    """
    if not span.within.any():
        raise ValueError("no update has a norm within the range of float64: the learners' weights may have diverged")

    # Start at the weighted mean of the updates, each shortened to at most the median norm.
    norms = span.distances(np.zeros(len(span)))
    median_norm = float(np.median(norms))
    shortening = np.minimum(1.0, median_norm / np.maximum(norms, smoothing))
    coefficients: Floats = np.where(span.within, weights * shortening, 0.0) / weights.sum()

    # Each iteration weighs the updates by their closeness to the estimate v: β_k = p_k / max(ν, ‖u_k − v‖).
    beta = coefficients
    for _ in range(iterations):
        distances = np.maximum(span.distances(coefficients), smoothing)
        beta = np.where(span.within, weights / distances, 0.0)
        coefficients = beta / beta.sum()
    return beta
