"""Krum and Multi-Krum: the updates that lie closest to most others.

    s(k) = Σ ‖u_k − u_j‖² over the K − f − 2 updates j ≠ k that are closest to u_k
    w_{t+1} = w_t + mean of the m updates with the smallest scores; Krum has m = 1
                                                          (Blanchard et al. 2017, NeurIPS, sections 3 and 4)

Distances are over all trainable floating-point tensors together; all other tensors take the coordinate median over all
uploads, as distances say nothing about them.

Weights do not matter. Parameters: `byzantine`, f, attackers to withstand, with K ≥ 2f + 3; for Multi-Krum `select`, m,
at most and by default K − f. Breakdown point: f attackers; what Krum chooses is then no further from the honest mean
than a constant times the honest updates' spread, which grows with √d.
Cost: one pass with K² / 2 multiplications an element, and one over what was chosen.
"""

from collections.abc import Callable, Sequence
from typing import ClassVar, Self

import numpy as np
from numpy.typing import NDArray

from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.spec.robust import KrumSpec, MultiKrumSpec
from metisfl.wire.codecs import Encoding
from metisfl.wire.layout import Buffer, aligned_zeros
from metisfl_controller.aggregation.gathered import Gathered
from metisfl_controller.aggregation.rule import RuleContext
from metisfl_controller.aggregation.rules.distances import Floats, squared_distances
from metisfl_controller.aggregation.rules.gathering import GatheringRule

Integers = NDArray[np.int64]


class MultiKrum(GatheringRule):
    """Averages the `select` updates with the best Krum scores. By default, it leaves out the `byzantine` worst."""

    implements: ClassVar[AggregationRule] = AggregationRule.MULTI_KRUM
    compares: ClassVar[bool] = True

    def __init__(
        self,
        encoding: Encoding,
        *,
        byzantine: int,
        select: int | None = None,
        allocate: Callable[[int], Buffer] = aligned_zeros,
    ) -> None:
        super().__init__(encoding, allocate=allocate)
        self._byzantine = byzantine
        self._select = select

    @classmethod
    def of(cls, context: RuleContext) -> Self:
        krum = context.spec.multi_krum or MultiKrumSpec()
        return cls(context.encoding, byzantine=krum.byzantine, select=krum.select, allocate=context.allocate)

    @property
    def minimum(self) -> int:
        return 2 * self._byzantine + 3

    def aggregate(self, uploads: Gathered, weights: Sequence[float], model: Buffer) -> None:
        selected_count = len(uploads) - self._byzantine
        if self._select is not None:
            selected_count = min(selected_count, self._select)
        order = krum_order(squared_distances(uploads.inner_products()), self._byzantine)
        selection_weights = np.zeros(len(uploads))
        selection_weights[order[:selected_count]] = 1.0
        uploads.combine(selection_weights, float(selected_count), model)
        uploads.write_other_tensors(model)


class Krum(MultiKrum):
    """Applies only the update with the best Krum score."""

    implements: ClassVar[AggregationRule] = AggregationRule.KRUM

    def __init__(
        self,
        encoding: Encoding,
        *,
        byzantine: int,
        allocate: Callable[[int], Buffer] = aligned_zeros,
    ) -> None:
        super().__init__(encoding, byzantine=byzantine, select=1, allocate=allocate)

    @classmethod
    def of(cls, context: RuleContext) -> Self:
        krum = context.spec.krum or KrumSpec()
        return cls(context.encoding, byzantine=krum.byzantine, allocate=context.allocate)


def krum_order(distances: Floats, byzantine: int) -> Integers:
    """Return the positions of the updates in the order of their Krum scores, best first.

    `distances` are the squared distances (K, K). A score is the sum of the distances to the K − f − 2 nearest updates,
    and at least to one. If only one neighbour counts, two updates that are each other's nearest have equal scores. Then
    the sum of all distances decides, and if that is equal, too, the position.
    """
    neighbours = max(1, len(distances) - byzantine - 2)
    # The smallest of each row is the update's distance to itself.
    scores = np.sort(distances, axis=1)[:, 1 : neighbours + 1].sum(axis=1)
    tie_breakers = distances.sum(axis=1)
    order: Integers = np.lexsort((tie_breakers, scores))  # The last key is the primary one.
    return order
