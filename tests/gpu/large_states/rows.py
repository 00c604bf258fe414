"""Data for a square layer whose Adam has a state of 72 MB, which counts as large."""

import numpy as np

WIDTH = 3000
LEARNING_RATE = 1e-5
"""A step of this size is rounded away in most weights in bfloat16."""


def rows_of(context):
    random = np.random.default_rng(context.partition.index)
    return random.normal(size=(32, WIDTH)).astype(np.float32), random.integers(WIDTH, size=32)
