"""Coordinate-wise median.

    w_{t+1}[i] = median_k w_k[i]                        (Yin et al. 2018, arXiv 1803.01498, definition 1)

Of an even number of values the median is the mean of the middle two; integers are rounded to nearest, ties to even, and
booleans follow the majority. Every tensor takes part. Updates lead to the same: w_t + median_k u_k.

Weights do not matter. Parameters: none. Breakdown point: fewer than K / 2 attackers; each coordinate then stays between
the smallest and the largest honest value.
Cost: one pass, and about K · log2(K)² / 4 comparisons an element, eight at a time.
"""

from collections.abc import Sequence
from typing import ClassVar, Self

from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.wire.layout import Buffer
from metisfl_controller.aggregation.gathered import Gathered
from metisfl_controller.aggregation.rule import RuleContext
from metisfl_controller.aggregation.rules.gathering import GatheringRule


class Median(GatheringRule):
    """Takes the median of each coordinate, in float32 or float64 as the uploads' values are. It is exact except for the
    final rounding. Integers beyond 2^53 are rounded to float64 first."""

    implements: ClassVar[AggregationRule] = AggregationRule.MEDIAN

    @classmethod
    def of(cls, context: RuleContext) -> Self:
        return cls(context.encoding, allocate=context.allocate)

    def aggregate(self, uploads: Gathered, weights: Sequence[float], model: Buffer) -> None:
        uploads.median(model, uploads.encoding.segments)
