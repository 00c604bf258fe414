"""Finds losses that compare the examples of a batch, such as the Cox loss and contrastive losses.

The gradient of a weighted mean over examples is a combination of the gradients of single examples.
"""

from typing import Any

import jax
import numpy as np

from metisfl_learner.adapters.jax.examples import Examples, count, take
from metisfl_learner.adapters.jax.steps import JaxSteps, TrainState
from metisfl_learner.adapters.jax.weights import reseeded
from metisfl_learner.learner import Array

_EXAMPLES = 8
_TRIALS = 32
"""The largest number of batches that are tried.

Several may be needed, because the Cox loss has no gradient for a batch without an event.
"""

_VALUES = 1 << 12
"""The approximate number of values of each parameter that are compared."""

_TOLERANCE = 0.05


def compares_examples(steps: JaxSteps, start: TrainState, examples: Examples) -> bool:
    """Return whether the loss compares the examples of a batch with each other.

    It does if a batch's gradient is not a linear combination of its examples' own gradients. The result is False if no
    batch that was tried has a gradient.
    """
    random = np.random.default_rng(0)
    example_count = count("train", examples)

    def perturbed(leaf: Any) -> Any:
        """Add noise, because layers that begin at zero would hide the gradients of the layers before them."""
        return leaf + 0.02 * random.standard_normal(leaf.shape, np.float32).astype(leaf.dtype)

    @jax.jit
    def sampled_gradient(current: TrainState, batch: Examples, seed: Any) -> Any:
        """Return evenly spaced values of the batch's gradient, from all parameters, as one vector."""
        current = current._replace(state=reseeded(current.state, seed))
        _, gradients = steps.gradients(current, batch, jax.random.key(seed))
        return jax.numpy.concatenate([_evenly_spaced(leaf) for leaf in jax.tree.leaves(gradients)])

    current = start._replace(params=jax.tree.map(perturbed, start.params))

    def gradient(rows: Array, seed: int = 0) -> Array:
        """Return the sampled gradient of these rows in float64, or zeros if it is not finite."""
        values = np.asarray(sampled_gradient(current, take(examples, rows), np.uint32(seed)), np.float64)
        return values if np.isfinite(values).all() else np.zeros_like(values)

    for _ in range(_TRIALS):
        rows = random.choice(example_count, min(_EXAMPLES, example_count), replace=False)
        batch_gradient = gradient(rows)
        if not batch_gradient.any():
            continue

        example_gradients = [gradient(row[None]) for row in rows]
        # With dropout, gradients are random, and the only evidence is that single examples have none.
        if not np.allclose(gradient(rows, seed=1), batch_gradient, rtol=1e-3):
            return not np.any(example_gradients)

        # Fit the batch's gradient as a linear combination of the examples' gradients. The gradient of a batch of copies
        # of one example lets the fit separate a parameter penalty from a sum over examples.
        gradient_of_copies = gradient(np.full_like(rows, rows[0]))
        basis = np.stack([*example_gradients, gradient_of_copies], axis=1)
        if not np.any(example_gradients):
            return True
        coefficients = np.linalg.lstsq(basis, batch_gradient)[0]
        return _differs_beyond_tolerance(basis @ coefficients, batch_gradient)
    return False


def _evenly_spaced(leaf: Any) -> Any:
    """Return about _VALUES values of an array. The stride is odd, so that it reaches all columns of most matrices."""
    stride = (leaf.size // _VALUES) | 1
    return leaf.ravel()[::stride]


def _differs_beyond_tolerance(found: Array, expected: Array) -> bool:
    return bool(np.linalg.norm(found - expected) > _TOLERANCE * np.linalg.norm(expected))
