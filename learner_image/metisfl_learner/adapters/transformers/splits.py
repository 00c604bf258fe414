"""Chooses the training examples and the held-out examples of a data set."""

from collections.abc import Mapping
from typing import Any

import numpy as np
from torch.utils.data import DataLoader, IterableDataset, Subset

from metisfl_learner.adapters.torch.labels import IGNORED
from metisfl_learner.checks.example_sets.description import TARGETS
from metisfl_learner.checks.notes import log_once

HELD_OUT = 10
"""Every tenth example is held out from a data set without a labelled test split."""

_TEST_SPLITS = ("test", "validation")
_LABELS = (*TARGETS, "start_positions")
_WITHHELD = -1
"""The label in the test splits of benchmarks such as GLUE."""


def train_and_test(dataset: Any) -> tuple[Any, Any]:
    """Return the training examples and the held-out examples. Raises ValueError for a dictionary without the necessary
    splits."""
    if not isinstance(dataset, Mapping):
        return _hold_out(dataset)
    candidates = [name for name in _TEST_SPLITS if name in dataset]
    if "train" not in dataset or not candidates:
        raise ValueError(f"the data set has the parts {', '.join(dataset)}; it must have train and test")

    train = dataset["train"]
    # If the training examples have no labels either, the collator makes them.
    labelled = (name for name in candidates if not _is_unlabelled(dataset[name]) or _is_unlabelled(train))
    if name := next(labelled, None):
        return train, dataset[name]
    log_once(
        f"split '{candidates[0]}' has no labels, so every tenth training example is held out instead. To train on all "
        "of them, add a split 'validation' with labels",
    )
    return _hold_out(train)


def _hold_out(dataset: Any) -> tuple[Any, Any]:
    """Split a data set into training and held-out examples. Every tenth example is held out."""
    indices = range(len(dataset))
    return (
        Subset(dataset, [index for index in indices if index % HELD_OUT]),
        Subset(dataset, [index for index in indices if index % HELD_OUT == 0]),
    )


def _is_unlabelled(split: Any) -> bool:
    """Return whether a split has examples, and none has a label. Reads them up to the first label."""
    if isinstance(split, DataLoader):
        split = split.dataset
    if isinstance(split, Mapping):
        return not _has_label(split)
    if isinstance(split, IterableDataset) or not hasattr(split, "__len__") or not len(split):
        return False

    first = split[0]
    if not isinstance(first, Mapping):
        return False
    if first.keys().isdisjoint(_LABELS):
        return True
    return not any(_has_label(split[index]) for index in range(len(split)))


def _has_label(example: Mapping[str, Any]) -> bool:
    """Return whether the example has at least one label that is neither withheld nor ignored."""
    labels = (example[name] for name in _LABELS if example.get(name) is not None)
    return any(not np.isin(value, (_WITHHELD, IGNORED)).all() for value in labels)
