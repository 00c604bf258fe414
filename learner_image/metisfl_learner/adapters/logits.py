"""Adds a classifier's logits, as NumPy arrays, to the sums of pooled metrics."""

from __future__ import annotations

import numpy as np

from metisfl_learner.learner import Array
from metisfl_learner.pooling import PooledMetrics


def add_logits(pooled: PooledMetrics, logits: Array, labels: Array) -> None:
    """`logits`: with the classes on the last axis. `labels`: the numbers of the classes; negative ones are ignored.
    Raises ValueError."""
    if labels.shape not in (logits.shape[:-1], (*logits.shape[:-1], 1)):
        raise ValueError(f"labels of shape {labels.shape} do not fit logits of shape {logits.shape}")
    counted = labels.reshape(logits.shape[:-1]) >= 0
    logits, labels = logits[counted].astype(np.float64), labels[labels >= 0]
    pooled.add_classes(labels, logits.argmax(axis=-1), logits.shape[-1])
    pooled.add_class_logits(labels, logits)
    if "perplexity" in pooled.names:
        own = logits[np.arange(len(labels)), labels.astype(np.int64)]
        pooled.add_cross_entropy(float((np.logaddexp.reduce(logits, axis=-1) - own).sum()), len(labels))
