"""One training with differential privacy for each example or person: DP-SGD (Abadi et al. 2016, arXiv 1607.00133)."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import islice

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.differential_privacy.randomness import DEVICE_BLOCK, PrivateRng, Shape
from metisfl.shared_noise import SharedStep
from metisfl_learner.persons import Persons

COMPARING_LOSS = (
    "the loss compares the examples of a batch, as the Cox loss, contrastive losses and a Dice loss over the whole "
    "batch do. Differential privacy computes the gradient of each example alone, so the model would learn something "
    "else, or nothing: use a mean of one value for each example, such as a discrete-time survival loss"
)

_PART_VALUES = 1 << 22
"""Gradients are clipped in parts of about this many values."""

_ROUNDING = 0.02
"""A sum of clipped gradients in 16 bits can be too long by this fraction."""


@dataclass
class PrivateTraining:
    """Describes the differentially private training steps of one task. Their cost has already been charged to the
    privacy budget.

    A *unit* is what the guarantee protects: an example or a person. A person's gradient is the mean over that person's
    rows in the batch.

    Your loop must do the following for each batch of `task.batches`, even an empty one. Compute the gradient of each
    unit separately, and clip it to an L2 norm of at most `clip_norm` over all parameters. Then sum the clipped
    gradients, add `noise`, and divide by `expected_batch_size`. Given the gradients, `noisy_mean` does all of this for
    you. The examples must not affect training in any other way.

    If `is_shared` is true, each learner contributes only a part of the noise, and the task has only one batch. Pass
    that batch's `clipped_sum` to `submit`, and return the weights unchanged.
    """

    examples: int
    """The number of units (examples or persons) in the training data."""

    sampling_rate: float
    """The probability with which each unit is in a batch."""

    steps: int
    """The number of batches in the task."""

    clip_norm: float
    """The largest L2 norm that the gradient of one unit may have."""

    noise_multiplier: float
    """The standard deviation of the noise, in multiples of `clip_norm`."""

    persons: Persons | None = field(default=None, repr=False)
    """Says which rows belong to each person. It is set only if the unit is Person."""

    shared: SharedStep | None = field(default=None, repr=False, kw_only=True)
    submitted: Mapping[str, ArrayLike] | None = field(default=None, init=False, repr=False)
    penalty: Mapping[str, ArrayLike] = field(default_factory=dict, init=False, repr=False)

    _units_drawn: int = field(default=0, init=False, repr=False)
    _sizes: NDArray[np.int64] = field(default_factory=lambda: np.zeros(0, np.int64), init=False, repr=False)
    _batches_drawn: int = field(default=0, init=False)
    _batches_divided: set[int] = field(default_factory=set, init=False, repr=False)
    _noise_drawn: int = field(default=0, init=False)
    _units_clipped: int = field(default=0, init=False, repr=False)
    """Gradients that are zero, such as padding, do not count."""

    @property
    def expected_batch_size(self) -> float:
        """The mean number of units in a batch."""
        return self.sampling_rate * self.examples

    @property
    def is_shared(self) -> bool:
        """Whether learners share the noise. Only set for learners with Capability.SHARED_NOISE."""
        return self.shared is not None

    def submit(self, sums: Mapping[str, ArrayLike], penalty: Mapping[str, ArrayLike] | None = None) -> None:
        """Hand over the sum of the batch's clipped gradients, divided by `clip_norm` and without noise. Call this
        method if each learner contributes only a part of the noise, that is, if `is_shared` is true.

        `sums` has an array for each trainable floating-point tensor, with the shape of that tensor. If a tensor has
        several names (tied weights), use only its first name. `penalty` has arrays to add to some of these sums; like
        the sums, they must be divided by `clip_norm`. `penalty` is for terms such as weight decay, and must not depend
        on the examples.
        """
        if self.shared is None or self.submitted is not None:
            raise ValueError("task.privacy.submit() is called once in a task, and only if task.privacy.is_shared")
        self.submitted, self.penalty = sums, penalty or {}

    def batches(self, examples: int) -> Iterator[NDArray[np.int64]]:
        """Yield the row indices of each batch. A batch is a secret Poisson sample of the units (examples or persons).
        Raises ValueError if the batches have not been charged to the privacy budget."""
        if examples != (self.examples if self.persons is None else self.persons.rows):
            count = f" {self.examples}" if self.persons is None else ""
            raise ValueError(f"with differential privacy, batches are drawn from all{count} train_examples")
        for _ in range(self.steps):
            if self._batches_drawn == self.steps:
                raise ValueError("with differential privacy, the batches of a task can only be drawn once")
            self._batches_drawn += 1
            units = np.flatnonzero(PrivateRng().random(self.examples) < self.sampling_rate)
            self._units_drawn += len(units)
            rows, self._sizes = (units, np.ones_like(units)) if self.persons is None else self.persons.sample(units)
            yield rows

    def sizes(self, rows: int) -> NDArray[np.int64]:
        """Return the number of rows that each unit (example or person) has in the latest batch. The rows of a unit are
        consecutive in the batch. Pass the batch's length as `rows`. Raises ValueError if the unit is Person and `rows`
        differs from that length."""
        if self.persons is None:
            return np.ones(rows, np.int64)
        if rows != self._sizes.sum():
            raise ValueError("with unit Person, each step must use all rows of the latest batch, in their order")
        self._batches_divided.add(self._batches_drawn)
        return self._sizes

    def units(self, batch: NDArray[np.int64]) -> list[NDArray[np.int64]]:
        """Split the latest batch into the rows of each unit (example or person). Raises ValueError if the unit is
        Person, and `batch` has a different number of rows than the latest batch."""
        return np.split(batch, np.cumsum(self.sizes(len(batch))))[:-1]

    def noise(self, shape: Shape) -> NDArray[np.float64]:
        """Return newly drawn noise to add to a sum of clipped gradients."""
        self._require_own_noise()
        noise = PrivateRng().normal(scale=self.noise_multiplier * self.clip_norm, size=shape)
        self._noise_drawn += noise.size
        return noise

    def noise_words(self, count: int) -> Iterator[NDArray[np.int64]]:
        """Yield secure random bits for `count` noise values, in blocks. Adapters call this instead of `noise`, and use
        `gaussian` to turn the bits into noise on the model's device. They cannot use the device's own random generator,
        because it is not cryptographically secure."""
        self._require_own_noise()
        for words in PrivateRng().normal_words(count, DEVICE_BLOCK):
            self._noise_drawn += words.shape[1]
            yield words

    def noisy_mean(self, gradients: ArrayLike) -> NDArray[np.float64]:
        """Return the clipped and noisy mean gradient for one step. `gradients` has the gradient of each row of the
        batch, in the batch's order. Its shape is (rows, …), and the result has the shape (…).

        Each row of `gradients` must cover all parameters of the model. If the gradient of an example or person has a
        value that is not finite, that whole gradient counts as zero.
        """
        return self.with_noise(self.clip_norm * self.clipped_sum(gradients))

    def clipped_sum(self, gradients: ArrayLike) -> NDArray[np.float64]:
        """Return the sum of the clipped gradients, divided by `clip_norm`. `gradients` has the same form as for
        `noisy_mean`."""
        values = np.asarray(gradients, np.float64)
        rows = values.reshape(len(values), math.prod(values.shape[1:]))
        if self.persons is not None and len(sizes := self.sizes(len(rows))):
            with np.errstate(over="ignore", invalid="ignore"):
                rows = np.add.reduceat(rows, np.cumsum(sizes) - sizes) / sizes[:, None]
        return self._clipped_sum(rows).reshape(values.shape[1:])

    def noisy_mean_of_units(self, gradients: Iterable[ArrayLike], parameters: int) -> NDArray[np.float64]:
        """This method works like `noisy_mean`, but takes one flattened gradient of length `parameters` for each example
        or person that `units(batch)` returns. It holds only some of these gradients in memory at a time."""
        return self.with_noise(self.clip_norm * self.clipped_sum_of_units(gradients, parameters))

    def clipped_sum_of_units(self, gradients: Iterable[ArrayLike], parameters: int) -> NDArray[np.float64]:
        """This method works like `clipped_sum`, but takes the arguments of `noisy_mean_of_units`."""
        total, remaining = np.zeros(parameters), iter(gradients)
        for first in remaining:
            part = [first, *islice(remaining, _PART_VALUES // max(1, parameters))]
            total += self._clipped_sum(np.array(part, np.float64))
        return total

    def with_noise(self, total: NDArray[np.float64]) -> NDArray[np.float64]:
        """Return the noisy mean gradient for one step. `total` is the sum of the clipped gradients of the batch's
        examples or persons."""
        return (total + self.noise(total.shape)) / self.expected_batch_size

    def _require_own_noise(self) -> None:
        if self.is_shared:
            raise ValueError(
                "with differentialPrivacy.sharedNoise, train() adds no noise and takes no step: pass the sum of the "
                "clipped gradients to task.privacy.submit()"
            )

    def _clipped_sum(self, rows: NDArray[np.float64]) -> NDArray[np.float64]:
        rows = rows[np.isfinite(rows).all(axis=1)]
        self._units_clipped += int(rows.any(axis=1).sum())
        # Squares of very small or large values would underflow or overflow.
        scales = np.abs(rows).max(axis=1, initial=self.clip_norm, keepdims=True)
        rows = rows / scales
        divisors = np.maximum(np.linalg.norm(rows, axis=1), self.clip_norm / scales[:, 0])
        total: NDArray[np.float64] = (1 / divisors) @ rows
        return total

    def was_followed(self, parameters: int) -> bool:
        """Return whether the training loop drew all batches, and drew a noise value for each model parameter in each
        step. `parameters` is the number of these parameters. This check detects loops that ignore differential privacy.
        It cannot show that a loop is right."""
        has_noise = self.submitted is not None if self.is_shared else self._noise_drawn >= self.steps * parameters
        return self._batches_drawn == self.steps and has_noise

    @property
    def clipped_once(self) -> bool:
        """False if more gradients were clipped than units were drawn. This detects training loops that clip each tensor
        separately instead of the whole gradient."""
        return self._units_clipped <= self._units_drawn

    def could_be_clipped(self, norm: float) -> bool:
        """Return whether `norm` is a possible L2 norm for the sum of the clipped gradients, divided by `clip_norm`.
        This check detects many training loops that omit the clipping or the division."""
        return norm <= self._units_drawn * (1 + _ROUNDING)

    @property
    def knew_persons(self) -> bool:
        """False if the unit is Person, and a batch was not divided into persons. This detects training loops that clip
        the gradient of each row instead of each person."""
        return self.persons is None or self._batches_divided >= set(range(1, self.steps + 1))
