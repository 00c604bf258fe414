"""The held-out loss of a model that leaves out some targets, such as padding.

Keras averages a batch's loss over the targets that count, but weights the batches by their examples. Its result then
depends on the batch size.
"""

from __future__ import annotations

from typing import Any

import keras
import numpy as np

from metisfl_learner.adapters.keras.examples import Examples, as_numpy, in_batches
from metisfl_learner.adapters.keras.metrics import has_mask, ignored_class


def mean_over_tokens(model: keras.Model, examples: Examples, batch_size: int) -> float | None:
    """Return the loss as if all examples were one batch; None if `evaluate` already gives that, or has several
    losses."""
    is_mean = getattr(model.loss, "reduction", "mean") in ("mean", "sum_over_batch_size")
    if not is_mean or (ignored_class(model) is None and not has_mask(model)):
        return None
    losses = []
    counts = []
    for batch in in_batches(examples, batch_size):
        x, y, weights = keras.utils.unpack_x_y_sample_weight(batch)
        count = _counted_targets(model, x, y)
        if count is None:
            return None
        if count:
            model.reset_metrics()
            losses.append(model.test_on_batch(x, y, weights, return_dict=True).get("loss", np.nan))
            counts.append(count)
    return float(np.average(losses, weights=counts)) if counts else None


def _counted_targets(model: keras.Model, x: Any, y: Any) -> int | None:
    """Return the number of targets that count in a batch's loss; None if the model has several outputs, or leaves out
    no target."""
    if not hasattr(y, "shape"):
        return None
    ignored = ignored_class(model)
    labelled = None if ignored is None else as_numpy(y) != ignored
    outputs: Any = model(x, training=False) if has_mask(model) else None
    if not hasattr(outputs, "shape") or len(outputs.shape) < 3:
        return None if labelled is None else int(labelled.sum())
    positions = tuple(outputs.shape[:-1])
    counted = np.ones(positions) if labelled is None else labelled.reshape(positions)
    return round(float(as_numpy(_UnmaskedSum(reduction="sum")(counted.astype(np.float32), outputs))))


class _UnmaskedSum(keras.losses.Loss):
    """Adds up the targets where the outputs are not masked. Keras has no public function that returns their mask."""

    def call(self, y_true: Any, y_pred: Any) -> Any:
        return y_true
