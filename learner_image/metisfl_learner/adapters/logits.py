"""Adds a model's outputs, as NumPy arrays, to the sums of pooled metrics."""

import numpy as np

from metisfl_learner.adapters.segmentation import add_segmentation_scores
from metisfl_learner.learner import Array
from metisfl_learner.pooling import PooledMetrics


def add_outputs(pooled: PooledMetrics, outputs: Array, targets: Array, channel_axis: int = -1) -> None:
    """Add a model's outputs to the pooled metrics, without knowing its loss.

    Depending on the metrics and the dtype, the outputs are read as risks, regression values, boolean decisions or
    logits (see `add_logits`). `channel_axis` has the classes of a segmentation. Raises ValueError if the outputs are
    ambiguous or do not fit.
    """
    if pooled.needs_segmentation:
        add_segmentation_scores(pooled, outputs, targets, channel_axis)
        if len(pooled.names) == 1:
            return
        outputs = np.moveaxis(outputs, channel_axis, -1)
        if targets.ndim == outputs.ndim:
            targets = np.moveaxis(targets, channel_axis, -1)
    are_decisions = outputs.dtype == np.bool_
    outputs = outputs.astype(np.float64)
    targets = targets.astype(np.float64)
    if pooled.needs_survival:
        pooled.add_survival(targets, outputs)
    elif pooled.needs_values:
        pooled.add_values(targets, outputs)
    elif are_decisions:
        pooled.add_decisions(targets, outputs)
    elif outputs.size == targets.size:
        raise ValueError(
            "one output for each target may be a logit or a probability: return boolean decisions such as logits > 0, "
            "or a logit for each class. For a single logit z, which auc and calibration need, "
            "these are the columns 0 and z"
        )
    elif "perplexity" in pooled.names and (outputs >= 0).all() and np.allclose(outputs.sum(axis=-1), 1):
        raise ValueError("perplexity needs logits, and these outputs are probabilities: return their logarithms")
    else:
        add_logits(pooled, outputs, targets)


def add_logits(pooled: PooledMetrics, logits: Array, labels: Array) -> None:
    """Add a batch of logits, with the classes on the last axis, to the pooled metrics.

    `labels` are class indices, and negative ones are ignored. Raises ValueError if the shapes do not match.
    """
    if labels.shape not in (logits.shape[:-1], (*logits.shape[:-1], 1)):
        raise ValueError(f"labels of shape {labels.shape} do not fit logits of shape {logits.shape}")
    counted = labels.reshape(logits.shape[:-1]) >= 0
    logits = logits[counted].astype(np.float64)
    labels = labels[labels >= 0]

    pooled.add_classes(labels, logits.argmax(axis=-1), logits.shape[-1])
    pooled.add_class_logits(labels, logits)
    if "perplexity" in pooled.names:
        true_class_logits = logits[np.arange(len(labels)), labels.astype(np.int64)]
        cross_entropies = np.logaddexp.reduce(logits, axis=-1) - true_class_logits
        pooled.add_cross_entropy(float(cross_entropies.sum()), len(labels))
