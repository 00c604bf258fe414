"""Handwritten digits of scikit-learn: images of 64 pixels in 0 … 1, and their classes."""

import numpy as np
from sklearn.datasets import load_digits

from metisfl_learner.partitioning import held_out_split, iid


def load_share(partition):
    """What one learner trains on, (x, y), and what it holds out, (x, y)."""
    x, y = load_digits(return_X_y=True)
    x = (x / 16).astype(np.float32)
    split = held_out_split(y)
    mine = [rows[iid(len(rows), partition.index, partition.count)] for rows in (split.train, split.test)]
    return [(x[rows], y[rows]) for rows in mine]
