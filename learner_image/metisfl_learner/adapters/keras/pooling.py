"""Pooled metrics from a model's predictions. Its loss tells how outputs become classes."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import keras
import numpy as np

from metisfl_learner.adapters.keras.examples import Examples, as_numpy, in_batches
from metisfl_learner.adapters.keras.metrics import has_mask, ignored_class, loss_name, returns_logits
from metisfl_learner.adapters.logits import add_logits
from metisfl_learner.adapters.segmentation import add_segmentation_scores
from metisfl_learner.learner import Array
from metisfl_learner.pooling import PooledMetrics


def pooled_sums(
    model: keras.Model,
    names: Sequence[str],
    examples: Examples,
    batch_size: int,
    on_batch: Callable[[], None] = lambda: None,
) -> Mapping[str, Any]:
    """Return the sums from which the controller computes the pooled metrics `names`.

    Targets with a sample weight of 0 are left out, and all others count once. Raises ValueError if the model's outputs
    or the targets do not suit these metrics.
    """
    pooled = PooledMetrics(names)
    if not names:
        return pooled.sums
    for batch in in_batches(examples, batch_size):
        on_batch()
        x, y, sample_weights = keras.utils.unpack_x_y_sample_weight(batch)
        outputs = model.predict_on_batch(x)
        if not (hasattr(outputs, "shape") and hasattr(y, "shape")):
            raise ValueError("pooled_metrics needs a model with one output, and targets for it")
        outputs = as_numpy(outputs).astype(np.float64)
        targets = as_numpy(y).astype(np.float64)

        if pooled.needs_segmentation:
            _add_segmentation(pooled, model, outputs, targets, as_numpy(sample_weights))
            if len(names) == 1:
                continue
        if sample_weights is not None:
            is_counted = as_numpy(sample_weights) != 0
            if is_counted.ndim > 1 and is_counted.shape[-1] == 1:
                is_counted = is_counted[..., 0]
            outputs = outputs[is_counted]
            targets = targets[is_counted]
        elif outputs.ndim > 2 and has_mask(model) and ignored_class(model) is None:
            raise ValueError("pooled_metrics cannot see the model's mask: give masked targets a sample_weight of 0")

        if pooled.needs_survival:
            pooled.add_survival(targets, outputs)
        elif pooled.needs_values:
            pooled.add_values(targets, outputs)
        else:
            _add_classes(pooled, model, outputs, targets)
    return pooled.sums


def _add_segmentation(
    pooled: PooledMetrics, model: keras.Model, outputs: Array, targets: Array, weights: Array | None
) -> None:
    axis = 1 if keras.config.image_data_format() == "channels_first" else -1
    is_ignored = targets == ignored_class(model)
    if weights is not None:
        is_ignored |= np.expand_dims(weights == 0, tuple(range(weights.ndim, targets.ndim)))
    add_segmentation_scores(pooled, outputs, np.where(is_ignored, -1, targets), axis, are_logits=returns_logits(model))


def _add_classes(pooled: PooledMetrics, model: keras.Model, outputs: Array, targets: Array) -> None:
    """Add a batch of a classifier to `pooled`. The model's loss determines how its outputs become classes."""
    loss = loss_name(model)
    are_logits = returns_logits(model)
    if loss.startswith(("binary", "bce")):
        threshold = 0.0 if are_logits else 0.5
        label_count = outputs.shape[-1] if outputs.ndim > 1 else 1
        decisions = (outputs > threshold).reshape(-1, label_count)
        pooled.add_decisions(targets.reshape(decisions.shape), decisions)
        add_scores = pooled.add_logits if are_logits else pooled.add_probabilities
        add_scores(targets.reshape(decisions.shape), outputs.reshape(decisions.shape))
    elif "categorical" in loss:
        if not loss.startswith("sparse"):
            if not (targets.max(axis=-1) == 1).all():
                raise ValueError(
                    "pooled metrics of classes need one class for each example, and these targets are soft"
                )
            targets = targets.argmax(axis=-1)
        scores = outputs if are_logits else np.log(np.maximum(outputs, keras.config.epsilon()))
        labels = np.where(targets == ignored_class(model), -1, targets)  # add_logits skips negative labels.
        add_logits(pooled, scores, labels)
