"""Bulyan: selects updates with Krum, then computes a trimmed mean around the median for each coordinate.

    1. θ = K − 2f updates are selected one by one. Each is the Krum of those that have not been selected yet.
    2. w_{t+1}[i] = w_t[i] + mean of the β = θ − 2f selected values of coordinate i that are closest to their median
                                                         (El Mhamdi et al. 2018, arXiv 1802.07927, section 4)

With Krum alone, an attacker can hide a large change of one coordinate in the distance over many. The second step limits
each coordinate by the other updates. Distances are over all trainable floating-point tensors together. For all other
tensors, the result is the median of each coordinate over all uploads. Of values equally close to the median, the
smaller one counts.

Weights are ignored. Parameter: `byzantine`, f, the number of attackers to tolerate, with K ≥ 4f + 3. Breakdown point: f
attackers. Each coordinate then stays within the spread of honest values around their median. Cost: one pass with K² / 2
multiplications per element, and one for order statistics of K − 2f uploads.
"""

from collections.abc import Callable, Sequence
from typing import ClassVar, Self

import numpy as np

from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.spec.robust import BulyanSpec
from metisfl.wire.codecs import Encoding
from metisfl.wire.layout import Buffer, aligned_zeros
from metisfl_controller.aggregation.gathered import Gathered
from metisfl_controller.aggregation.rule import RuleContext
from metisfl_controller.aggregation.rules.distances import Floats, squared_distances
from metisfl_controller.aggregation.rules.gathering import GatheringRule
from metisfl_controller.aggregation.rules.krum import krum_order


class Bulyan(GatheringRule):
    """Aggregates with Bulyan, which tolerates f attackers. With f = 0, the result is the mean."""

    implements: ClassVar[AggregationRule] = AggregationRule.BULYAN
    compares: ClassVar[bool] = True

    def __init__(
        self,
        encoding: Encoding,
        *,
        byzantine: int,
        allocate: Callable[[int], Buffer] = aligned_zeros,
    ) -> None:
        super().__init__(encoding, allocate=allocate)
        self._byzantine = byzantine

    @classmethod
    def of(cls, context: RuleContext) -> Self:
        bulyan = context.spec.bulyan or BulyanSpec()
        return cls(context.encoding, byzantine=bulyan.byzantine, allocate=context.allocate)

    @property
    def minimum(self) -> int:
        return 4 * self._byzantine + 3

    def aggregate(self, uploads: Gathered, weights: Sequence[float], model: Buffer) -> None:
        chosen = bulyan_selection(squared_distances(uploads.inner_products()), self._byzantine)
        uploads.mean_around_median(chosen, len(chosen) - 2 * self._byzantine, model)
        uploads.write_other_tensors(model)


def bulyan_selection(distances: Floats, byzantine: int) -> list[int]:
    """Return the positions of the K − 2f updates that repeated Krum selects, in the order of their selection."""
    remaining = np.arange(len(distances))
    chosen = []
    while len(remaining) > 2 * byzantine:
        remaining_distances = distances[np.ix_(remaining, remaining)]
        best_index = int(krum_order(remaining_distances, byzantine)[0])
        chosen.append(int(remaining[best_index]))
        remaining = np.delete(remaining, best_index)
    return chosen
