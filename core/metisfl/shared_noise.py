"""One step of DP-SGD on the rows of all learners, whose noise they share under masks. Pure.

With the clipping norm C, the noise multiplier z and t shares, let s = z C / (4 √t). Each learner masks the integers

    round(G / s + N(0, 4²))          G: the sum of its clipped gradients

Every sum that can be opened has t contributors that do not collude. Let y₁ … yₜ be their values before rounding, Y the
sum of these, and eᵢ their rounding errors. Y is the sampled Gaussian mechanism with the multiplier z, and the sum of
the integers is round(Y + e₂ + … + eₜ). Given y₁ + … + yₖ and all later values, yₖ is Gaussian with a variance of at
least 4² / 2. By Poisson summation, eₖ is then uniform within a factor of 1 ± 2 exp(−16 π²), which is 1 ± 10⁻⁶⁸,
whatever the data are. So the sum is a function of Y and of independent random numbers, up to an error that is far below
the accountant's margin. Further contributors and the modulus of the masks only process it further.

The argument has three conditions:

- Only this rounding follows the noise. Weights, clipping or a coarser rounding of single shares would break it.
- A share is part of one sum. The difference of two sums could show a learner's gradients with only its own share.
- All contributors have the same z and t. So the controller chooses them, and each learner checks them.
"""

import math
from contextlib import suppress
from dataclasses import asdict, dataclass

import numpy as np
from numpy.typing import NDArray

from metisfl.differential_privacy.accountant import Divergences, divergences
from metisfl.differential_privacy.budget import MAX_NOISE, Budget, BudgetSpentError
from metisfl.differential_privacy.randomness import PrivateRng
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.secure_aggregation.quantisation import SUM_BITS

DEVIATION = 4
"""The standard deviation of a share's noise, in integers. Rounding then adds 0.26 % to the deviation of a sum."""

_TAIL = 40
"""No sample and no noise exceeds its expectation by this many deviations."""


@dataclass(frozen=True)
class SharedStep:
    """What all contributors to a sum have in common. Raises ValueError for values that no controller sends."""

    sampling_rate: float
    noise_multiplier: float
    shares: int
    """The number of learners' shares of noise that add up to the whole noise."""

    learning_rate: float

    def __post_init__(self) -> None:
        # The noise multipliers of all specs are in this range. Far outside of it, their squares would overflow.
        is_valid = 0 < self.sampling_rate <= 1 and 1e-25 < self.noise_multiplier < 1e19
        if not (is_valid and self.shares >= 1 and 0 <= self.learning_rate < math.inf):
            raise ValueError(f"{self} is not a valid step with shared noise")

    @classmethod
    def of(cls, message: pb.SharedStep) -> SharedStep:
        return cls(message.sampling_rate, message.noise_multiplier, message.shares, message.learning_rate)

    def message(self) -> pb.SharedStep:
        return pb.SharedStep(**asdict(self))

    @property
    def levels(self) -> float:
        """The integer that a value of the size of the clipping norm becomes."""
        return DEVIATION * math.sqrt(self.shares) / self.noise_multiplier

    def step_size(self, clip_norm: float) -> float:
        """Return the factor that turns a sum into a step.

        A parameter changes by minus this factor, times its sum, divided by the planned number of examples.
        """
        return self.learning_rate * clip_norm / (self.levels * self.sampling_rate)

    def deviation(self, needed: float) -> float:
        """Return the standard deviation, in integers, of the noise that one learner adds.

        `needed` is the noise multiplier that this learner needs. If that is above the step's, the learner adds all of
        the missing variance itself, because it cannot rely on others to add more than their shares.
        """
        # The missing variance is relative to that of the whole noise, which is `shares` times that of one share.
        missing_variance = max(0.0, (needed / self.noise_multiplier) ** 2 - 1)
        return DEVIATION * math.sqrt(1 + self.shares * missing_variance)

    def share(self, clipped: NDArray[np.floating], needed: float) -> NDArray[np.int32]:
        """Scale a learner's gradients, add its share of the noise, and return the integers to mask, modulo 2³².

        `clipped` is the sum of its clipped gradients, in multiples of the clipping norm. `needed` is the noise
        multiplier that the learner needs.
        """
        values = PrivateRng().normal(scale=self.deviation(needed), size=clipped.size)
        values += np.multiply(clipped.ravel(), self.levels, dtype=np.float64)

        # Round in place, and wrap around to 32 bits. The detour through int64 keeps the conversion from overflowing.
        np.rint(values, out=values)
        np.fmod(values, 2.0**32, out=values)
        return values.astype(np.int64).astype(np.int32).reshape(clipped.shape)

    def fits(self, examples: int, learners: int, penalty: float = 0.0) -> bool:
        """Return whether the sum of `learners` learners with `examples` examples each is safe from overflow.

        It does not depend on the data. `penalty`: the most that a learner adds to a value, in multiples of the clipping
        norm.
        """
        expected_batch_size = self.sampling_rate * examples
        largest_batch_size = min(examples, expected_batch_size + _TAIL * (math.sqrt(expected_batch_size) + 1))
        largest_noise = _TAIL * DEVIATION
        largest_share = (largest_batch_size + penalty) * self.levels + largest_noise
        return learners * largest_share < 1 << SUM_BITS

    @property
    def cost_without_masks(self) -> Divergences:
        """The privacy loss of one step towards somebody who reads a single share."""
        return divergences(self.sampling_rate, self.noise_multiplier / math.sqrt(self.shares), 1)


def planned_noise(budget: Budget, rate: float, rounds_left: int, rounds: int) -> float:
    """Return the noise multiplier of the next step.

    If the budget is spent, the noise is planned for an unused budget, because some learners may have spent less than
    others. Each learner decides for itself whether it can afford the step.
    """
    unused_budget = Budget(budget.epsilon, budget.delta)
    for candidate in (budget, unused_budget):
        with suppress(BudgetSpentError):
            return candidate.noise_for(rate, 1, rounds_left, rounds)
    return MAX_NOISE


@dataclass(frozen=True)
class SharedSum:
    """Converts a sum of noisy gradients to a change of the parameters, in place of `Quantisation`.

    `examples`: those for which the step was planned. A sum has the whole noise even if a learner is missing, so
    dividing it by the examples of its contributors would amplify the noise.
    """

    step_size: float
    examples: int

    def restore(self, total: NDArray[np.uint32], weights: float, contributors: int) -> NDArray[np.float64]:
        """Return the change of the parameters for a sum. Raises SecureAggregationError if the sum is out of range."""
        signed = total.view(np.int32)
        if signed.size and max(int(signed.max()), -int(signed.min())) >= 1 << SUM_BITS:
            raise SecureAggregationError(
                "the sum of the gradients is out of range: a mask was left over, or a learner did not clip them"
            )
        return signed.astype(np.float64) * (-self.step_size / self.examples)
