"""FedStride: FedAvg with a limit on how many models are in memory and folded in one pass.

    w_{t+1} = Σ_k p_k · w_k / Σ_k p_k, summed over strides of at most m models

The result is bit for bit the same as with FedAvg, because sums do not depend on how uploads are divided into passes. It
is for models that are so large that only a few fit in memory. With m = 1, there is only one upload in memory, and the
sums are read once for each upload.

Based on MetisFL's rule of this name (Stripelis et al. 2023, arXiv 2311.00334, "stride length").
"""

from typing import ClassVar, Self

from metisfl.spec.aggregation import AggregationSpec
from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.wire.codecs import Encoding
from metisfl_controller.aggregation.rule import RuleContext
from metisfl_controller.aggregation.rules.fedavg import FedAvg
from metisfl_controller.aggregation.rules.mean import PLAIN, MeanOptions


class FedStride(FedAvg):
    implements: ClassVar[AggregationRule] = AggregationRule.FED_STRIDE

    def __init__(self, encoding: Encoding, options: MeanOptions = PLAIN, *, models: int = 1) -> None:
        """Create the rule, which adds at most `models` uploads in one pass."""
        super().__init__(encoding, options)
        self.models_per_pass = models

    @classmethod
    def of(cls, context: RuleContext) -> Self:
        options = MeanOptions.of(context)
        return cls(context.encoding, options, models=context.spec.fed_stride_or_default.models)

    @classmethod
    def max_slots(cls, spec: AggregationSpec) -> int:
        return spec.fed_stride_or_default.models
