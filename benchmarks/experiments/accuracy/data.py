"""Data that ship with scikit-learn, divided for central training and for sites."""

from __future__ import annotations

from typing import Any, TypeAlias

import numpy as np
from numpy.typing import NDArray
from sklearn.datasets import load_diabetes, load_digits

from metisfl_learner import LearnerContext
from metisfl_learner.partitioning import Split, held_out_split, iid

Examples: TypeAlias = tuple[NDArray[Any], NDArray[Any]]
"""Inputs and targets."""


def digits(seed: int) -> tuple[Examples, Examples]:
    """1,437 training and 360 held-out images of shape (1, 8, 8) in 0 … 1, with their classes."""
    found = load_digits()
    images = (found.images[:, None] / 16).astype(np.float32)
    return _divided(images, found.target, held_out_split(found.target, seed=seed))


def diabetes(seed: int) -> tuple[Examples, Examples]:
    """354 training and 88 held-out patients with 10 measurements, and the progression of their disease, shape (n, 1).
    All are standardised."""
    x, y = load_diabetes(return_X_y=True)
    split = held_out_split(np.digitize(y, np.quantile(y, [0.25, 0.5, 0.75])), seed=seed)
    columns = np.column_stack([x, y])
    columns = ((columns - columns[split.train].mean(0)) / columns[split.train].std(0)).astype(np.float32)
    return _divided(columns[:, :-1], columns[:, -1:], split)


def share(context: LearnerContext, examples: Examples) -> Examples:
    """The part of the examples that one site has."""
    partition = context.partition
    mine = iid(len(examples[0]), partition.index, partition.count, context.integer("seed", 0))
    return examples[0][mine], examples[1][mine]


def _divided(inputs: NDArray[Any], targets: NDArray[Any], split: Split) -> tuple[Examples, Examples]:
    return (inputs[split.train], targets[split.train]), (inputs[split.test], targets[split.test])
