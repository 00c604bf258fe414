"""FedAvg: the mean of the learners' models, weighted by `spec.aggregation.weighting`.

    w_{t+1} = Σ_k p_k · w_k / Σ_k p_k        (McMahan et al. 2017, arXiv 1602.05629, algorithm 1, with p_k = n_k)

This applies to every tensor, trainable or not: running means are averaged like weights, and integers are rounded once.
If learners send updates u_k = w_k − w_t, the result is the same mean, w_{t+1} = w_t + Σ_k p_k · u_k / Σ_k p_k.
"""

from typing import ClassVar

from metisfl.spec.aggregation_rules import AggregationRule
from metisfl_controller.aggregation.rules.mean import WeightedMean


class FedAvg(WeightedMean):
    """The weighted mean of the learners' models: `WeightedMean` with q_k = p_k and D = Σ p_k."""

    implements: ClassVar[AggregationRule] = AggregationRule.FED_AVG
