"""The steps of DP-SGD: gradients that are clipped for each example or person, added up, and given noise."""

import secrets
from collections.abc import Iterator
from functools import partial
from typing import Any

import jax
import numpy as np

from metisfl.differential_privacy.randomness import gaussian
from metisfl_learner.adapters.jax.batch_dependent_losses import compares_examples
from metisfl_learner.adapters.jax.examples import Examples, take
from metisfl_learner.adapters.jax.steps import JaxSteps, StepSettings, TrainState
from metisfl_learner.adapters.jax.weights import Tree, reseeded
from metisfl_learner.learner import Array
from metisfl_learner.private_training import COMPARING_LOSS, PrivateTraining

_GRADIENT_BYTES = 256 << 20
_MAX_PART = 64
"""The largest number of privacy units (examples or persons) whose gradients are computed at once.

Batches vary in size, so they are divided into parts that are padded to one size. JAX then compiles only that size.
"""

_SMALLEST_DIVISOR = 1e-10
"""The lower bound of the divisor in clipping.

Squares that underflow in float32 make no difference to a norm of this size.
"""

_PLATFORMS_FOR_NOISE = ("gpu",)


class PrivateSteps:
    """Takes the steps of DP-SGD. The loss gets each example as a batch of one. The model's state stays as it was
    received."""

    def __init__(self, steps: JaxSteps, examples: Examples) -> None:
        self._steps = steps
        self._examples = examples
        self._compiled_add = jax.jit(self._add_clipped)
        self._compiled_update = jax.jit(self._update_with_sum)

    def check(self, start: TrainState) -> None:
        """Check that the loss can be trained with DP-SGD.

        Raises ValueError if it updates running statistics, or compares the examples of a batch.
        """
        if start.state is not None:
            self._require_constant_state(start)
        if compares_examples(self._steps, start, self._examples):
            raise ValueError(COMPARING_LOSS)

    def _require_constant_state(self, start: TrainState) -> None:
        """Raise ValueError if the loss changes a floating-point array of the model's state."""
        (_, state), _ = self._steps.gradients(start, take(self._examples, slice(1)), jax.random.key(0))
        for before, after in zip(jax.tree.leaves(start.state), jax.tree.leaves(state), strict=True):
            if jax.numpy.issubdtype(before.dtype, np.floating) and not np.array_equal(before, after):
                raise ValueError(
                    "the loss changes `state`, which has no noise, so differential privacy does not allow it: replace "
                    "batch normalisation by group or layer normalisation, or freeze its statistics"
                )

    def step(self, current: TrainState, rows: Array, settings: StepSettings, privacy: PrivateTraining) -> TrainState:
        """Return the state after one step on these examples."""
        total = self.clipped_sum(current, rows, privacy)
        noise = _noise(privacy, total, _device_for_noise(current.params))
        # The sum and the noise are in multiples of the clipping norm.
        sum_to_mean = privacy.clip_norm / privacy.expected_batch_size
        return self._compiled_update(current, total, noise, sum_to_mean, settings)

    def clipped_sum(self, current: TrainState, rows: Array, privacy: PrivateTraining) -> Tree:
        """Return the sum of the clipped gradients. It is in multiples of the clipping norm, so that neither it nor its
        noise underflows, and in at least float32. Gradients that are not finite count as zero."""
        total = jax.tree.map(lambda p: np.zeros(p.shape, jax.numpy.promote_types(p.dtype, np.float32)), current.params)
        gradient_bytes = sum(leaf.nbytes for leaf in jax.tree.leaves(total))
        units_per_part = max(1, min(_MAX_PART, round(privacy.expected_batch_size), _GRADIENT_BYTES // gradient_bytes))

        for indices, counts in _parts(rows, privacy.sizes(len(rows)), units_per_part):
            seed = np.uint32(secrets.randbits(32))
            total = self._compiled_add(total, current, take(self._examples, indices), counts, seed, privacy.clip_norm)
        return total

    def _add_clipped(
        self, total: Tree, current: TrainState, batch: Examples, counts: Any, seed: Any, clip_norm: float
    ) -> Tree:
        """Add the clipped gradient of each privacy unit (an example or a person) to `total`, and return the sum.

        The arrays of `batch` have the shape (units, rows, …). `counts` gives each unit's number of real rows; the
        others are padding.
        """

        def row_gradient(rows: Examples, row: Any, row_seed: Any) -> Tree:
            row_state = current._replace(state=reseeded(current.state, row_seed))
            batch_of_one = jax.tree.map(lambda column: column[row][None], rows)
            _, gradients = self._steps.gradients(row_state, batch_of_one, jax.random.key(row_seed))
            return jax.tree.map(lambda leaf, like: leaf.astype(like.dtype), gradients, total)

        def clipped_unit_gradient(rows: Examples, count: Any, seeds: Any) -> Tree:
            """Return the clipped mean gradient of one unit, whose first `count` rows are real."""

            def add_row(row: Any, row_sum: Tree) -> Tree:
                gradient = row_gradient(rows, row, seeds[row])
                return jax.tree.map(lambda a, b: jax.numpy.where(row < count, a + b, a), row_sum, gradient)

            unit_gradient = row_gradient(rows, 0, seeds[0])
            if len(seeds) > 1:
                unit_sum = jax.lax.fori_loop(1, len(seeds), add_row, unit_gradient)
                unit_gradient = jax.tree.map(lambda leaf: leaf / jax.numpy.maximum(count, 1), unit_sum)
            return _clipped(unit_gradient, clip_norm, count > 0)

        units_by_rows = jax.tree.leaves(batch)[0].shape[:2]
        row_seeds = jax.random.bits(jax.random.key(seed), units_by_rows, np.uint32)
        unit_gradients = jax.vmap(clipped_unit_gradient)(batch, counts, row_seeds)
        return jax.tree.map(lambda leaf, units: leaf + units.sum(axis=0).astype(leaf.dtype), total, unit_gradients)

    def _update_with_sum(
        self, current: TrainState, total: Tree, flat_noise: Any, factor: float, settings: StepSettings
    ) -> TrainState:
        """Return the state after a step with the gradient (`total` + noise) * `factor`. `flat_noise` has the noise of
        all leaves in one vector."""

        def noisy_mean(leaf_sum: Any, leaf_noise: Any, parameter: Any) -> Any:
            return ((leaf_sum + leaf_noise.reshape(leaf_sum.shape)) * factor).astype(parameter.dtype)

        leaves, structure = jax.tree.flatten(total)
        boundaries = np.cumsum([leaf.size for leaf in leaves[:-1]], dtype=int)
        noise = structure.unflatten(jax.numpy.split(flat_noise, boundaries))
        mean = jax.tree.map(noisy_mean, total, noise, current.params)
        return self._steps.update(current, mean, settings)


def _device_for_noise(params: Tree) -> Any:
    """Return the GPU that has the whole model, or else None. TPUs have no float64, and on the CPU, NumPy computes the
    noise."""
    device, *others = {device for leaf in jax.tree.leaves(params) for device in leaf.devices()}
    return device if device.platform in _PLATFORMS_FOR_NOISE and not others else None


def _noise(privacy: PrivateTraining, total: Tree, device: Any) -> Any:
    """Return Gaussian noise for all leaves of `total` as one flat vector, in multiples of the clipping norm.

    It is computed in float64.
    """
    leaves = jax.tree.leaves(total)
    count = sum(leaf.size for leaf in leaves)
    dtype = np.result_type(*(leaf.dtype for leaf in leaves))
    if device is None:
        return (privacy.noise(count) / privacy.clip_norm).astype(dtype)
    with jax.enable_x64(True):
        word_chunks = (jax.device_put(words, device) for words in privacy.noise_words(count))
        return jax.numpy.concatenate([_gaussian(words, privacy.noise_multiplier, dtype) for words in word_chunks])


@partial(jax.jit, static_argnames="dtype")
def _gaussian(words: Any, scale: float, dtype: Any) -> Any:
    """Convert uniformly random words to Gaussian noise with the standard deviation `scale`."""
    return (gaussian(words, jax.numpy) * scale).astype(dtype)


def _parts(rows: Array, sizes: Array, units: int) -> Iterator[tuple[Array, Array]]:
    """Divide a batch into padded parts of `units` privacy units (examples or persons) each.

    `sizes` says how many of `rows` each unit has. For each part, this yields the row indices, of shape (units, width),
    and the number of real rows of each unit. The width is a power of two, so that JAX compiles few shapes. Units of
    similar size share a part, which needs less padding.
    """
    starts = np.cumsum(sizes) - sizes
    units_by_size = np.argsort(sizes)
    for offset in range(0, len(units_by_size), units):
        part = units_by_size[offset : offset + units]
        width = _next_power_of_two(int(sizes[part].max()))

        # A short part is padded by repeating its units, and a short unit by repeating its rows.
        padded = np.resize(part, units)
        positions = starts[padded, None] + np.arange(width) % sizes[padded, None]
        is_real_unit = np.arange(units) < len(part)
        yield rows[positions], np.where(is_real_unit, sizes[padded], 0)


def _next_power_of_two(number: int) -> int:
    return 1 << (number - 1).bit_length()


def _clipped(gradients: Tree, clip_norm: float, counted: Any) -> Tree:
    """Return the gradient g clipped to g / max(‖g‖, `clip_norm`), or zeros if it is not `counted` or not finite.

    g is first scaled so that its largest value is about 1, which keeps its squares from underflowing or overflowing.
    """
    leaves = jax.tree.leaves(gradients)
    is_usable = counted & jax.numpy.stack([jax.numpy.isfinite(leaf).all() for leaf in leaves]).all()

    largest_value = jax.numpy.stack([jax.numpy.abs(leaf).max(initial=0) for leaf in leaves]).max()
    scale = 1 / jax.numpy.clip(largest_value, 1e-30, 1e30)
    scaled = jax.tree.map(lambda leaf: leaf * scale, gradients)

    scaled_norm = jax.numpy.sqrt(sum(jax.numpy.sum(leaf * leaf) for leaf in jax.tree.leaves(scaled)))
    factor = 1 / jax.numpy.maximum(jax.numpy.maximum(scaled_norm, clip_norm * scale), _SMALLEST_DIVISOR)
    # The compiler must not multiply the two factors first: their product may be out of range.
    scaled = jax.lax.optimization_barrier(scaled)
    return jax.tree.map(lambda leaf: jax.numpy.where(is_usable, factor * leaf, 0), scaled)
