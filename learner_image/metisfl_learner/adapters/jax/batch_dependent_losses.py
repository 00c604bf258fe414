"""Finds losses that compare the examples of a batch, such as the Cox loss and contrastive losses.

The gradient of a weighted mean over examples is a combination of the gradients of single examples.
"""

from __future__ import annotations

from typing import Any

import jax
import numpy as np

from metisfl_learner.adapters.jax.examples import Examples, count, take
from metisfl_learner.adapters.jax.steps import Steps, TrainState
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


def compares_examples(steps: Steps, start: TrainState, examples: Examples) -> bool:
    """Return whether the loss compares the examples of a batch with each other.

    It does if a batch's gradient is not a linear combination of its examples' own gradients. The result is False if no
    batch that was tried has a gradient.
    """
    random = np.random.default_rng(0)
    total = count("train", examples)

    def perturbed(leaf: Any) -> Any:
        """Add noise, because layers that begin at zero would hide the gradients of the layers before them."""
        return leaf + 0.02 * random.standard_normal(leaf.shape, np.float32).astype(leaf.dtype)

    @jax.jit
    def some_values(current: TrainState, batch: Examples, seed: Any) -> Any:
        current = current._replace(state=reseeded(current.state, seed))
        _, gradients = steps.gradients(current, batch, jax.random.key(seed))
        return jax.numpy.concatenate([_evenly_spaced(leaf) for leaf in jax.tree.leaves(gradients)])

    current = start._replace(params=jax.tree.map(perturbed, start.params))

    def gradient(rows: Array, seed: int = 0) -> Array:
        values = np.asarray(some_values(current, take(examples, rows), np.uint32(seed)), np.float64)
        return values if np.isfinite(values).all() else np.zeros_like(values)

    for _ in range(_TRIALS):
        rows = random.choice(total, min(_EXAMPLES, total), replace=False)
        whole = gradient(rows)
        if not whole.any():
            continue
        singles = [gradient(row[None]) for row in rows]
        # With dropout, gradients are random, and the only evidence is that single examples have none.
        if not np.allclose(gradient(rows, seed=1), whole, rtol=1e-3):
            return not np.any(singles)
        # The gradient of a batch of copies of one example lets the fit separate a parameter penalty from a sum over
        # examples.
        basis = np.stack([*singles, gradient(np.full_like(rows, rows[0]))], axis=1)
        return not np.any(singles) or _differs(basis @ np.linalg.lstsq(basis, whole)[0], whole)
    return False


def _evenly_spaced(leaf: Any) -> Any:
    """Return about _VALUES values of an array. The stride is odd, so that it reaches all columns of most matrices."""
    stride = (leaf.size // _VALUES) | 1
    return leaf.ravel()[::stride]


def _differs(found: Array, expected: Array) -> bool:
    return bool(np.linalg.norm(found - expected) > _TOLERANCE * np.linalg.norm(expected))
