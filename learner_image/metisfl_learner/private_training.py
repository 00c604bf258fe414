"""One training with differential privacy for each example: DP-SGD (Abadi et al. 2016, arXiv 1607.00133)."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from metisfl.differential_privacy.randomness import PrivateRng, Shape


@dataclass
class PrivateTraining:
    """The steps that have been charged to the privacy budget for one task.

    For each of `task.batches`, also an empty one: scale the gradient of each example, computed alone, to an L2 norm of
    at most `clip_norm` over all parameters, add these up, add `noise`, and divide by `expected_batch_size`. Nothing
    else may depend on the examples.
    """

    examples: int
    sampling_rate: float
    """The probability with which each example is in a batch."""

    steps: int
    clip_norm: float
    noise_multiplier: float
    _batches_drawn: int = field(default=0, init=False)
    _noise_drawn: int = field(default=0, init=False)

    @property
    def expected_batch_size(self) -> float:
        return self.sampling_rate * self.examples

    def batches(self, examples: int) -> Iterator[NDArray[np.int64]]:
        """Secret Poisson samples. Raises ValueError if they have not been charged."""
        if examples != self.examples:
            raise ValueError(f"with differential privacy, batches are drawn from all {self.examples} train_examples")
        for _ in range(self.steps):
            if self._batches_drawn == self.steps:
                raise ValueError("with differential privacy, the batches of a task can only be drawn once")
            self._batches_drawn += 1
            yield np.flatnonzero(PrivateRng().random(examples) < self.sampling_rate)

    def noise(self, shape: Shape) -> NDArray[np.float64]:
        """New noise for a sum of clipped gradients."""
        noise = PrivateRng().normal(scale=self.noise_multiplier * self.clip_norm, size=shape)
        self._noise_drawn += noise.size
        return noise

    def was_followed(self, parameters: int) -> bool:
        """Whether all batches were drawn, and noise for this many parameters in each. This finds loops that know
        nothing of differential privacy. It cannot show that a loop is right."""
        return self._batches_drawn == self.steps and self._noise_drawn >= self.steps * parameters
