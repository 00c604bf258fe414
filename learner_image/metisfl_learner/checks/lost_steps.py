"""Finds out whether a model's own 16-bit weights have rounded away the steps of its training.

A step is lost if it is less than half the distance between two floats, which grows with the weight. So small weights
then change, and large ones do not. Other causes of unchanged weights, such as unused rows of an embedding, affect both
alike.
"""

from collections.abc import Iterable

import numpy as np

from metisfl.wire.layout import is_float
from metisfl_learner.learner import Weights

_SAMPLE = 1024
"""The number of values that are compared in each tensor."""

_FEWEST_CHANGES = 16
"""The least number of changed small weights that counts as evidence. With fewer, the ratio could be chance."""

_RATIO = 4
"""Steps count as lost if the smaller half of the weights has this many times the changes of the larger half."""


def has_lost_steps(received: Weights, trained: Weights, trainable: Iterable[str]) -> bool:
    """Return whether training has changed small weights of the 16-bit tensors among `trainable`, but few large ones."""
    small_changed = large_changed = 0
    for name in trainable:
        before = np.asarray(received[name])
        if before.dtype.itemsize != 2 or not is_float(before.dtype):
            continue
        after = np.asarray(trained[name])
        if after.shape != before.shape:
            continue  # The result will be refused with its own message.

        sample = np.random.default_rng(0).choice(before.size, min(before.size, _SAMPLE), replace=False)
        sample = sample[before.flat[sample] != 0]  # Any step changes a zero.
        by_magnitude = sample[np.argsort(np.abs(before.flat[sample].astype(np.float32)))]
        changed = before.flat[by_magnitude] != after.flat[by_magnitude]
        half = len(changed) // 2
        small_changed += int(changed[:half].sum())
        large_changed += int(changed[half:].sum())

    return small_changed >= max(_FEWEST_CHANGES, _RATIO * large_changed)
