"""FedNova: normalised averaging, for learners that take different numbers of local steps.

    w_{t+1} = w_t + τ_eff · Σ_k p_k · u_k / (P · a_k),    τ_eff = Σ_k p_k · τ_k / P,    P = Σ_k p_k
                                                (Wang et al. 2020, arXiv 2007.07481)

u_k = w_k − w_t is a learner's update and τ_k its local steps. a_k = ‖a_k‖₁ is by how much these steps add up its
gradients: τ_k for plain SGD; with local momentum ρ it is (τ_k − ρ · (1 − ρ^τ_k) / (1 − ρ)) / (1 − ρ). FedAvg lets those
who take more steps pull the model towards their own optimum; here each direction counts by p_k alone, and the mean
number of steps says how far to go. With equal τ_k and without momentum it is FedAvg.

In the terms of `WeightedMean`: q_k = p_k / a_k and D = P / τ_eff = P² / Σ_k p_k · τ_k. With momentum, τ_eff is
Σ_k p_k · a_k / P, as the paper takes it when all learners use the same optimiser.
"""

from typing import ClassVar, Self

from metisfl.secure_aggregation.weights import accumulated_steps
from metisfl.spec.aggregation_rules import AggregationRule
from metisfl.wire.codecs import Encoding
from metisfl_controller.aggregation.rule import RuleContext, Staged
from metisfl_controller.aggregation.rules.mean import PLAIN, MeanOptions, WeightedMean


class FedNova(WeightedMean):
    """The mean of updates that are normalised by their local steps. Each upload's `steps` are its τ_k, at least 1."""

    implements: ClassVar[AggregationRule] = AggregationRule.FED_NOVA

    def __init__(self, encoding: Encoding, options: MeanOptions = PLAIN, *, local_momentum: float = 0.0) -> None:
        """Create the rule for learners whose SGD has the momentum `local_momentum`, with 0 ≤ ρ < 1."""
        super().__init__(encoding, options)
        self.needs_base = True
        self._momentum = local_momentum
        self._weighted_steps = 0.0

    @classmethod
    def of(cls, context: RuleContext) -> Self:
        options = MeanOptions.of(context)
        return cls(context.encoding, options, local_momentum=float(context.spec.fed_nova_or_default.local_momentum))

    def reset(self) -> None:
        super().reset()
        self._weighted_steps = 0.0

    def count(self, upload: Staged) -> None:
        super().count(upload)
        self._weighted_steps += upload.weight * self._accumulated(upload.steps)

    def update_weight(self, upload: Staged) -> float:
        return upload.weight / self._accumulated(upload.steps)

    def divisor(self) -> float:
        return self._total * self._total / self._weighted_steps

    def _accumulated(self, steps: int) -> float:
        """a_k: the sum of the coefficients that each step's gradient has in the update."""
        return accumulated_steps(steps, self._momentum)
