"""CenteredClip: the mean of updates, each shortened to the radius τ around the centre, which moves with them.

    v ← v + Σ_k (u_k − v) · min(1, τ / ‖u_k − v‖) / K,  from v = 0,  w_{t+1} = w_t + v
                                                (Karimireddy, He, Jaggi 2021, arXiv 2012.10333, section 4)

v = 0 is the model that the round started from. Every iterate is in the span of the updates, and its distances follow
from their inner products (`Span`), so iterations read no upload. Without a radius given, τ is the median distance to
the centre, anew in each iteration, so that it needs no tuning to a model's size and learning rate; that is ours and not
the paper's.

Norms are over all trainable floating-point tensors together; all other tensors take the coordinate median over all
uploads. Weights do not matter. Parameters: `centeredClip.radius`, τ, and `centeredClip.iterations`. Breakdown point:
fewer than K / 2 attackers; one iteration lets f of them move the centre by no more than f · τ / K.
Cost: two passes, the first with K² / 2 multiplications an element.
"""

from collections.abc import Callable, Sequence
from typing import ClassVar, Self

import numpy as np

from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.spec.robust import CenteredClipSpec
from metisfl.wire.codecs import Encoding
from metisfl.wire.layout import Buffer, aligned_zeros
from metisfl_controller.aggregation.gathered import Gathered
from metisfl_controller.aggregation.rule import RuleContext
from metisfl_controller.aggregation.rules.distances import Floats, Span
from metisfl_controller.aggregation.rules.gathering import GatheringRule


class CenteredClip(GatheringRule):
    """Aggregates with centred clipping. With one iteration and a radius beyond every distance, it is the unweighted
    mean."""

    implements: ClassVar[AggregationRule] = AggregationRule.CENTERED_CLIP
    compares: ClassVar[bool] = True

    def __init__(
        self,
        encoding: Encoding,
        *,
        iterations: int,
        radius: float | None = None,
        allocate: Callable[[int], Buffer] = aligned_zeros,
    ) -> None:
        """Create the rule. `radius` is the clipping radius τ > 0, or None to use the median distance."""
        super().__init__(encoding, allocate=allocate)
        self._iterations = iterations
        self._radius = radius

    @classmethod
    def of(cls, context: RuleContext) -> Self:
        clip = context.spec.centered_clip or CenteredClipSpec()
        radius = float(clip.radius) if clip.radius else None
        return cls(context.encoding, iterations=clip.iterations, radius=radius, allocate=context.allocate)

    def aggregate(self, uploads: Gathered, weights: Sequence[float], model: Buffer) -> None:
        coefficients = centered_clip(Span(uploads.inner_products()), self._radius, self._iterations)
        uploads.combine(coefficients, 1.0, model)
        uploads.write_other_tensors(model)


def centered_clip(span: Span, radius: float | None, iterations: int) -> Floats:
    """Return the coefficients c (K,) of the centre v = Σ_k c_k · u_k. They are not negative, and their sum is at most
    1."""
    coefficients = np.zeros(len(span))
    for _ in range(iterations):
        distances = span.distances(coefficients)
        clip_radius = float(np.median(distances)) if radius is None else radius

        # The factors are min(1, τ / ‖u_k − v‖), without a division by zero for an update at the centre.
        clip_factors = np.divide(clip_radius, distances, out=np.ones(len(span)), where=distances > clip_radius)

        # Move the centre by the mean of the clipped differences: v ← v + Σ_k share_k · (u_k − v).
        shares = np.where(span.within, clip_factors, 0.0) / len(span)
        coefficients = (1.0 - shares.sum()) * coefficients + shares
    return coefficients
