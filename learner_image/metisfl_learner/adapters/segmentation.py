"""Turns the scores of a segmentation model into the label maps or masks of the pooled metric `dice`."""

import numpy as np

from metisfl_learner.learner import Array
from metisfl_learner.pooling import PooledMetrics


def add_segmentation_scores(
    pooled: PooledMetrics, scores: Array, targets: Array, class_axis: int, *, are_logits: bool = False
) -> None:
    """Add a batch whose scores have a channel for each class on `class_axis`. The targets decide how they are read.

    - Label maps and one-hot targets: the highest score wins, and class 0 is the background.
    - Other masks: each channel is a decision of its own. Scores that are all from 0 to 1 are probabilities, unless
      `are_logits` is set.

    Raises ValueError if the shapes do not fit.
    """
    mismatch = ValueError(
        f"dice needs outputs with the classes on axis {class_axis}, and label maps or masks of the same size; these "
        f"are outputs of shape {scores.shape} and targets of shape {targets.shape}"
    )
    if scores.ndim < 3 or targets.ndim not in (scores.ndim, scores.ndim - 1):
        raise mismatch
    if scores.ndim == 3 and scores.shape == targets.shape:  # These are images without an axis of channels.
        scores = np.expand_dims(scores, class_axis)
    if targets.ndim < scores.ndim:
        targets = np.expand_dims(targets, class_axis)
    scores, targets = np.moveaxis(scores, class_axis, 1), np.moveaxis(targets, class_axis, 1)
    channels = scores.shape[1]
    if scores.shape[2:] != targets.shape[2:] or targets.shape[1] not in (1, channels):
        raise mismatch

    is_ignored = targets[:, 0] < 0
    if targets.shape[1] < channels:
        pooled.add_segmentation(targets[:, 0], scores.argmax(axis=1), channels)
    elif channels > 1 and np.allclose(targets.sum(axis=1)[~is_ignored], 1, atol=0.01):
        pooled.add_segmentation(np.where(is_ignored, -1, targets.argmax(axis=1)), scores.argmax(axis=1), channels)
    else:
        are_probabilities = not are_logits and scores.min() >= 0 and scores.max() <= 1
        # Resizing a mask leaves fractions at its edges.
        masks = targets.round() if targets.dtype.kind == "f" else targets
        pooled.add_segmentation(masks, scores > (0.5 if are_probabilities else 0))
