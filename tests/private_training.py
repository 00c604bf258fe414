"""Checks of DP-SGD that hold for every adapter."""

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
