"""Checks of DP-SGD that hold for every adapter."""

import math

import ml_dtypes
import numpy as np

from metisfl_learner import TrainingTask
from metisfl_learner.private_training import PrivateTraining


def step(learner, *, noise=0.0, clip=1.0, rate=1.0, steps=1):
    """The sum of the noisy gradients of `steps` steps of plain SGD from the first weights, as a flat array."""
    if not hasattr(learner, "first_weights"):
        learner.first_weights = {name: array.copy() for name, array in learner.initial_weights().items()}
    examples, start = learner.train_examples, learner.first_weights
    privacy = PrivateTraining(examples, rate, steps, clip, noise)
    task = TrainingTask(round=1, epochs=1, batch_size=examples, learning_rate=1, seed=1, steps=steps, privacy=privacy)
    trained = learner.train(start, task).weights
    changes = [(start[name].astype(np.float64) - trained[name]).ravel() for name in start]
    return privacy.expected_batch_size * np.concatenate(changes)


def check_clipping(linear, dtype, precision=1e-4):
    """For gradients and norms of all magnitudes, against float64. `linear(x)`: a learner with zero weights of this
    dtype, in which the gradient of each example is its row of `x`."""
    random, limits = np.random.default_rng(0), ml_dtypes.finfo(dtype)
    exponents = np.linspace(np.log10(float(limits.tiny)) + 2, np.log10(float(limits.max)) - 2, 12)
    x = (random.normal(size=(12, 2500)) * 10 ** exponents[:, None]).astype(dtype)
    broken = np.ones((3, 2500), dtype)
    broken[0, 7], broken[1, 2400], broken[2] = np.nan, np.inf, 0
    rows = x.astype(np.float64)
    norms = np.array([math.hypot(*row) for row in rows])[:, None]
    learner, smaller = linear(np.concatenate([x, broken])), linear(x[:-1])
    for clip in (1e-2, 1, 100) if dtype == np.float16 else (1e-24, 1e-12, 1, 1e18):
        expected, found = (rows / np.maximum(norms, clip)).sum(axis=0), step(learner, clip=clip) / clip
        assert np.linalg.norm(found - expected) <= precision * np.linalg.norm(expected)
        assert np.linalg.norm(found - step(smaller, clip=clip) / clip) <= 1 + 5 * precision
        assert abs((step(learner, clip=clip, noise=2) / clip - expected).std() / 2 - 1) < 0.1


def check_noise(learner):
    """Its deviation, that it is new in a repeated task, and that steps without an example have it, too."""
    exact = step(learner, clip=0.5)
    first, second = (step(learner, noise=3, clip=0.5) - exact for _ in range(2))
    empty = step(learner, noise=3, clip=0.5, rate=1e-12, steps=1)
    error = 7 / np.sqrt(exact.size)
    assert error < 0.2
    for noise in (first, second, empty):
        assert abs(noise.std() / 1.5 - 1) < error
    assert abs(np.corrcoef(first, second)[0, 1]) < error
