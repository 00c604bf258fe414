"""Updates as integers: exact sums need them, and masks hide a number fully only modulo 2³².

A learner's value x becomes q = round(f · clip(x, ±c) / c · L) as two's complement in a uint32. f is its public weight
relative to the largest one, above 0 and up to 1, c the clipping range, and L = ⌊2³⁰ / n⌋ for n learners. The sum of all
q is below 2³⁰ in magnitude, up to rounding, so it never overflows. The weighted mean is sum · c / (L · Σ f), and its
error is at most c / (2 L) · contributors / Σ f.

Sums take half of what 32 bits hold. If a mask is left over, each value is random, and half of them are out of range. So
`restore` notices it in any model of more than a few parameters.

If `train()` reports more examples than the learner has, as Flower's clients do, updates are sent twice in one round,
and the bound of the error doubles. With FedNova, it is multiplied by the mean number of local steps, accumulated with
`localMomentum` if that is set.
"""

from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from metisfl.secure_aggregation.errors import SecureAggregationError

RANGES = (8.0, 8.0 * 256, 8.0 * 256**2)
"""The clipping ranges that a round tries in turn if the spec sets none, until no value has to be clipped."""

SUM_BITS = 30
BLOCK = 1 << 17
"""Elements that are quantised at a time, so that they stay in the processor's cache."""


@dataclass(frozen=True)
class Quantisation:
    """The settings with which all learners of a session turn their values into integers."""

    clipping_range: float
    """Largest magnitude of a value."""

    learners: int
    """The number of learners that may contribute."""

    rounding: int = 1
    """By how much rounding may change a learner's integer, which is more if it is packed."""

    @property
    def levels(self) -> int:
        """The integer for a value of `clipping_range` with weight 1."""
        return (1 << SUM_BITS) // self.learners

    def quantise(self, values: NDArray[Any], weight: float, into: NDArray[np.uint32], factor: float = 1.0) -> int:
        """Write floating-point `values`, one-dimensional, as integers; return how many had to be clipped.

        `weight` is f. Values are multiplied by `factor`, from 0 to 1, before they are clipped. Raises
        SecureAggregationError if a value is not finite.
        """
        if not 0 < weight <= 1:
            raise SecureAggregationError(f"a learner's weight must be above 0 and up to 1, not {weight}")

        float_dtype = np.dtype(np.float64 if values.dtype == np.float64 else np.float32)
        scale = float_dtype.type(weight * self.levels / self.clipping_range)
        limit = float_dtype.type(self.clipping_range)
        scratch = np.empty(BLOCK, float_dtype)
        clipped_count = 0
        for start in range(0, len(values), BLOCK):
            block = values[start : start + BLOCK].astype(float_dtype, copy=False)
            scaled = scratch[: len(block)]
            lowest = block.min()
            highest = block.max()
            if not np.isfinite(lowest) or not np.isfinite(highest):
                raise SecureAggregationError("an update with NaN or infinity cannot be masked")

            if factor != 1:
                block = np.multiply(block, float_dtype.type(factor), out=scaled)
            if lowest < -limit or highest > limit:
                clipped_count += int(np.count_nonzero(np.abs(block) > limit))
                block = np.clip(block, -limit, limit)
            np.multiply(block, scale, out=scaled)
            np.rint(scaled, out=scaled)
            into[start : start + BLOCK].view(np.int32)[...] = scaled
        return clipped_count

    def restore(self, total: NDArray[np.uint32], weights: float, contributors: int) -> NDArray[np.float64]:
        """Convert the sum of `contributors` quantised vectors, modulo 2³², to their weighted mean.

        `weights` is Σ f.

        Raises SecureAggregationError for a sum that they cannot have.
        """
        signed = total.view(np.int32)
        if signed.size and _largest_magnitude(signed) > self.largest_sum(weights, contributors):
            raise SecureAggregationError(
                "the sum of the updates is out of range: a mask was left over, or a learner did not keep to the "
                "clipping range"
            )
        return signed.astype(np.float64) * (self.clipping_range / self.levels / weights)

    def largest_sum(self, weights: float, contributors: int) -> int:
        """Return the largest magnitude that a valid sum can have, allowing for the rounding of each learner's
        values.
        """
        return int(weights * self.levels * (1 + 2**-22)) + contributors * self.rounding


def _largest_magnitude(values: NDArray[np.int32]) -> int:
    """Return the largest absolute value in an array that is not empty. `np.abs` would overflow at −2³¹."""
    return max(int(values.max()), -int(values.min()))
