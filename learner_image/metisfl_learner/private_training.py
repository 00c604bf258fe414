"""One training with differential privacy for each example or person: DP-SGD (Abadi et al. 2016, arXiv 1607.00133)."""

import math
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from itertools import islice

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.differential_privacy.randomness import DEVICE_BLOCK, PrivateRng, Shape
from metisfl.shared_noise import SharedStep
from metisfl_learner.context.persons import Persons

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
    """Describes the differentially private training steps of one task. By the time your code gets this object, the
    privacy cost of these steps has already been deducted from the privacy budget.

    A *unit* is what differential privacy protects: either one example, or one person with all of that person's
    examples. A person's gradient is the mean of the gradients of that person's examples in the batch.

    Your loop must do the following for each batch of `task.batches`, even an empty one. Compute the gradient of each
    unit separately, and clip it to an L2 norm of at most `clip_norm` over all parameters. Then sum the clipped
    gradients, add the result of `noise(shape)`, and divide by `expected_batch_size`. If you pass the per-example
    gradients to `noisy_mean`, it does the clipping and all later steps for you. The examples must not affect training
    in any other way.

    If `is_shared` is true, each learner contributes only a part of the noise, and the task has only one batch. In that
    case, take no optimiser step: compute `clipped_sum` for the batch, pass the sum for each tensor to `submit`, and
    return the received weights unchanged from `train`.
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
    """The number of gradients that were clipped. Those that are zero, such as padding, do not count."""

    @property
    def expected_batch_size(self) -> float:
        """The mean number of units in a batch."""
        return self.sampling_rate * self.examples

    @property
    def is_shared(self) -> bool:
        """Whether learners share the noise. Only set for learners with Capability.SHARED_NOISE."""
        return self.shared is not None

    def submit(self, sums: Mapping[str, ArrayLike], penalty: Mapping[str, ArrayLike] | None = None) -> None:
        """Submit the gradients of the task's only batch. Pass the sum of the clipped gradients, divided by `clip_norm`,
        and do not add noise to it. Call this method if each learner contributes only a part of the noise, that is, if
        `is_shared` is true.

        `sums` has an array for each trainable floating-point tensor, with the shape of that tensor. If a tensor has
        several names (tied weights), use only its first name. `penalty` is for gradient terms such as weight decay, and
        must not depend on the examples. It maps tensor names to arrays, each of which is added to the array of the same
        name in `sums`. Divide the arrays in `penalty` by `clip_norm`, too.
        """
        if self.shared is None or self.submitted is not None:
            raise ValueError("task.privacy.submit() is called once in a task, and only if task.privacy.is_shared")
        self.submitted = sums
        self.penalty = penalty or {}

    def batches(self, examples: int) -> Iterator[NDArray[np.int64]]:
        """Yield the row indices of each batch. Each unit (example or person) is included in a batch independently with
        probability `sampling_rate` (Poisson sampling), using secret random numbers. Raises ValueError if `examples` is
        not the total number of training examples, or if you iterate over a task's batches a second time, because the
        privacy budget does not cover such batches."""
        total_rows = self.examples if self.persons is None else self.persons.rows
        if examples != total_rows:
            count = f" {self.examples}" if self.persons is None else ""
            raise ValueError(f"with differential privacy, batches are drawn from all{count} train_examples")

        for _ in range(self.steps):
            if self._batches_drawn == self.steps:
                raise ValueError("with differential privacy, the batches of a task can only be drawn once")
            self._batches_drawn += 1

            units = np.flatnonzero(PrivateRng().random(self.examples) < self.sampling_rate)
            self._units_drawn += len(units)
            if self.persons is None:
                rows = units
                self._sizes = np.ones_like(units)
            else:
                rows, self._sizes = self.persons.sample(units)
            yield rows

    def sizes(self, rows: int) -> NDArray[np.int64]:
        """Return the number of rows of each unit (example or person) in the batch that `batches` yielded last. The rows
        of a unit are consecutive, so `[2, 1]` means that the first two rows belong to one person, and the third to
        another. `rows` must be `len(batch)`. If the units are persons, any other value raises ValueError."""
        if self.persons is None:
            return np.ones(rows, np.int64)
        if rows != self._sizes.sum():
            raise ValueError("with unit Person, each step must use all rows of the latest batch, in their order")
        self._batches_divided.add(self._batches_drawn)
        return self._sizes

    def units(self, batch: NDArray[np.int64]) -> list[NDArray[np.int64]]:
        """Split `batch` into one array of row indices for each unit (example or person). `batch` must be the batch that
        `batches` yielded last. If the units are persons, a batch of a different length raises ValueError."""
        unit_ends = np.cumsum(self.sizes(len(batch)))
        return np.split(batch, unit_ends)[:-1]  # The part after the last unit is empty.

    def noise(self, shape: Shape) -> NDArray[np.float64]:
        """Return newly drawn noise to add to a sum of clipped gradients."""
        self._require_own_noise()
        noise = PrivateRng().normal(scale=self.noise_multiplier * self.clip_norm, size=shape)
        self._noise_drawn += noise.size
        return noise

    def noise_words(self, count: int) -> Iterator[NDArray[np.int64]]:
        """Yield secure random bits for `count` noise values, in blocks. Framework adapters call this method instead of
        `noise`, and use the internal function `gaussian` to turn the bits into noise on the model's device. They cannot
        use the device's own random generator, because it is not cryptographically secure."""
        self._require_own_noise()
        for words in PrivateRng().normal_words(count, DEVICE_BLOCK):
            self._noise_drawn += words.shape[1]
            yield words

    def noisy_mean(self, gradients: ArrayLike) -> NDArray[np.float64]:
        """Return the clipped and noisy mean gradient for one step. `gradients[i]` is the gradient of example i of the
        batch. The result has the shape of one such gradient: if `gradients` has the shape (32, 1000), the result has
        the shape (1000,).

        Each row of `gradients` must contain the gradient with respect to all parameters of the model. If the gradient
        of an example or person has a value that is not finite, that whole gradient counts as zero.
        """
        return self.with_noise(self.clip_norm * self.clipped_sum(gradients))

    def clipped_sum(self, gradients: ArrayLike) -> NDArray[np.float64]:
        """Return the sum of the clipped gradients, divided by `clip_norm`. `gradients` has the same form as for
        `noisy_mean`."""
        values = np.asarray(gradients, np.float64)
        rows = values.reshape(len(values), math.prod(values.shape[1:]))
        if self.persons is not None and len(sizes := self.sizes(len(rows))):
            with np.errstate(over="ignore", invalid="ignore"):
                # Average the gradients of each person's rows, which are consecutive.
                first_rows = np.cumsum(sizes) - sizes
                rows = np.add.reduceat(rows, first_rows) / sizes[:, None]
        return self._clipped_sum(rows).reshape(values.shape[1:])

    def noisy_mean_of_units(self, gradients: Iterable[ArrayLike], parameters: int) -> NDArray[np.float64]:
        """This method works like `noisy_mean`, but needs less memory, because it reads `gradients` in parts.
        `gradients` must yield one flattened gradient for each example or person in `units(batch)`. `parameters` is the
        length of each gradient, that is, the number of model parameters."""
        return self.with_noise(self.clip_norm * self.clipped_sum_of_units(gradients, parameters))

    def clipped_sum_of_units(self, gradients: Iterable[ArrayLike], parameters: int) -> NDArray[np.float64]:
        """This method works like `clipped_sum`, but `gradients` yields one flattened gradient of length `parameters`
        for each example or person, as for `noisy_mean_of_units`."""
        total = np.zeros(parameters)
        remaining = iter(gradients)
        for first in remaining:
            part = [first, *islice(remaining, _PART_VALUES // max(1, parameters))]
            total += self._clipped_sum(np.array(part, np.float64))
        return total

    def with_noise(self, total: NDArray[np.float64]) -> NDArray[np.float64]:
        """Add noise to `total` and divide by `expected_batch_size`, which gives the noisy mean gradient for one step.
        `total` is the sum of the clipped gradients of the batch's examples or persons."""
        return (total + self.noise(total.shape)) / self.expected_batch_size

    def _require_own_noise(self) -> None:
        if self.is_shared:
            raise ValueError(
                "with differentialPrivacy.sharedNoise, train() adds no noise and takes no step: pass the sum of the "
                "clipped gradients to task.privacy.submit()"
            )

    def _clipped_sum(self, rows: NDArray[np.float64]) -> NDArray[np.float64]:
        """Return the sum of the finite rows, each divided by its norm or by `clip_norm`, whichever is larger."""
        rows = rows[np.isfinite(rows).all(axis=1)]
        self._units_clipped += int(rows.any(axis=1).sum())

        # Scale each row before taking its norm, because squares of very small or large values underflow or overflow.
        scales = np.abs(rows).max(axis=1, initial=self.clip_norm, keepdims=True)
        rows = rows / scales
        divisors = np.maximum(np.linalg.norm(rows, axis=1), self.clip_norm / scales[:, 0])
        total: NDArray[np.float64] = (1 / divisors) @ rows
        return total

    def was_followed(self, parameters: int) -> bool:
        """Return whether the training loop iterated over all batches, and drew a noise value for each model parameter
        in each step. `parameters` is the number of model parameters. This check detects loops that ignore differential
        privacy. Passing the check does not prove that a loop implements differential privacy correctly."""
        has_noise = self.submitted is not None if self.is_shared else self._noise_drawn >= self.steps * parameters
        return self._batches_drawn == self.steps and has_noise

    @property
    def clipped_once(self) -> bool:
        """False if the training loop clipped more gradients than there were units (examples or persons) in its batches.
        This detects training loops that clip each tensor separately instead of the whole gradient."""
        return self._units_clipped <= self._units_drawn

    def could_be_clipped(self, norm: float) -> bool:
        """Return whether a sum of gradients with the L2 norm `norm` could have been clipped correctly. A gradient that
        is clipped and then divided by `clip_norm` has a norm of at most 1, so the norm of the sum cannot exceed the
        number of gradients. This check detects many training loops that omit the clipping or the division."""
        return norm <= self._units_drawn * (1 + _ROUNDING)

    @property
    def knew_persons(self) -> bool:
        """False if the unit is Person, and the training loop did not group the rows of every batch by person. This
        detects training loops that clip the gradient of each row instead of each person."""
        if self.persons is None:
            return True
        all_batches = set(range(1, self.steps + 1))
        return self._batches_divided >= all_batches
