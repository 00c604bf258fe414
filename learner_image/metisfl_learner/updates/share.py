"""A learner's part of a step with shared noise (`metisfl.shared_noise`)."""

import math
from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np
from numpy.typing import ArrayLike, NDArray

from metisfl.secure_aggregation.errors import SecureAggregationError
from metisfl.shared_noise import SharedStep
from metisfl.wire.layout import Buffer, Layout, Segment, is_float, numpy_dtype
from metisfl_learner.private_training import PrivateTraining
from metisfl_learner.user_code.checks import DivergedError, LearnerError


@dataclass(eq=False)
class NoisyGradients:
    """The gradients with this learner's share of the noise. Copies of a result have the same instance."""

    step: SharedStep
    integers: Mapping[str, NDArray[np.int32]]
    """The noisy sum of each trained tensor's gradients, as integers."""

    largest_penalty: float = 0.0
    """The largest absolute value of the penalty's gradient, in multiples of the clipping norm."""

    is_masked: bool = False

    @classmethod
    def of(cls, privacy: PrivateTraining, layout: Layout, ties: Mapping[str, str]) -> NoisyGradients:
        """Add this learner's share of the noise to the gradient sums that `train` has submitted.

        Raises LearnerError if the sums do not fit the model, or are too large to have been clipped.
        """
        assert privacy.shared is not None
        sums = dict(privacy.submitted or {})
        trained = [each for each in layout.tensors if each.trainable and is_float(numpy_dtype(each.dtype))]
        shapes = {each.name: tuple(each.shape) for each in trained if each.name not in ties}
        if differing := (sums.keys() ^ shapes.keys()) | (privacy.penalty.keys() - shapes.keys()):
            raise LearnerError(
                f"task.privacy.submit() needs a sum for exactly the trainable tensors that are sent, without the "
                f"second names of tied tensors; check '{min(differing)}'"
            )

        integers = {}
        norm = 0.0
        largest_penalty = 0.0
        for name, shape in shapes.items():
            values = _checked(name, sums[name], shape)
            norm = math.hypot(norm, np.linalg.norm(values))
            if name in privacy.penalty:
                penalty = _checked(name, privacy.penalty[name], shape)
                values = values + penalty
                largest_penalty = max(largest_penalty, np.abs(penalty).max(initial=0))
            integers[name] = privacy.shared.share(values, privacy.noise_multiplier)

        if not privacy.could_be_clipped(norm):
            raise LearnerError(
                "task.privacy.submit() got a larger sum than clipped gradients can have, so ε would be too low and it "
                "is not sent; pass the result of task.privacy.clipped_sum(), which is in multiples of clip_norm, and "
                "pass regularisers such as weight decay as `penalty`"
            )

        # With new noise under its second name, a tied tensor would be released twice.
        with_ties = {each.name: integers[ties.get(each.name, each.name)] for each in trained}
        return cls(privacy.shared, with_ties, largest_penalty)

    def apply(self, layout: Layout, model: Buffer, factor: float) -> None:
        """Add `factor` times the integers to a model."""
        views = layout.views(model)
        with np.errstate(over="ignore"):
            for name, integers in self.integers.items():
                views[name][...] = views[name].astype(np.float64) + factor * integers

    def claim(self, examples: int, learners: int, most_shares: int) -> None:
        """Check that the share may be masked, and mark it as used. `examples` is the learner's own number, `learners`
        the size of the roster, and `most_shares` the fewest contributors that do not collude. Raises
        SecureAggregationError."""
        if self.is_masked:
            raise SecureAggregationError("an update with a share of the noise must not be part of a second sum")
        if self.step.shares > most_shares:
            raise SecureAggregationError(
                f"the controller has divided the noise into {self.step.shares} shares, and a sum may have only "
                f"{most_shares} contributors that do not collude"
            )
        if not self.step.fits(examples, learners, self.largest_penalty):
            raise SecureAggregationError(
                f"with the noise multiplier {self.step.noise_multiplier:.3g}, a sum of the gradients may not fit into "
                "32 bits; raise the noise, or lower training.batchSize or the model's penalty"
            )
        self.is_masked = True

    def copies(self, layout: Layout) -> list[tuple[int, int]]:
        """Return a pair of positions in the layout for each tied tensor: its own, and that of the first tensor with the
        same integers.
        """
        id_by_position = {
            at: id(self.integers[each.name]) for at, each in enumerate(layout.tensors) if each.name in self.integers
        }
        first_by_id = {array_id: at for at, array_id in reversed(id_by_position.items())}
        return [(at, first_by_id[array_id]) for at, array_id in id_by_position.items() if first_by_id[array_id] != at]

    def write(self, layout: Layout, segment: Segment, into: NDArray[np.uint32]) -> None:
        """Write the integers of a segment of trained tensors to `into`."""
        names = (each.name for each in layout.tensors if each.trainable and numpy_dtype(each.dtype) == segment.dtype)
        np.concatenate([self.integers[name].ravel() for name in names], out=into.view(np.int32))


def _checked(name: str, submitted: ArrayLike, shape: tuple[int, ...]) -> NDArray[np.float64]:
    """Return a submitted array as float64. Raises LearnerError if it has another shape or is not finite."""
    values = np.asarray(submitted, np.float64)
    if values.shape != shape:
        raise LearnerError(f"task.privacy.submit() got the shape {values.shape} for '{name}', not {shape}")
    if not np.isfinite(values).all():
        raise DivergedError(f"task.privacy.submit() got nan or infinity for '{name}'; leave such gradients out")
    return values
