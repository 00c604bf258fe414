"""The held-out loss of a model that leaves out some targets, such as padding.

Keras averages a batch's loss over the targets that count, but weights the batches by their examples. Its result then
depends on the batch size.
"""

from collections.abc import Callable
from typing import Any

import keras
import numpy as np

from metisfl_learner.adapters.keras.examples import Examples, as_numpy, in_batches
from metisfl_learner.adapters.keras.metrics import has_mask, ignored_class


def mean_over_tokens(
    model: keras.Model, examples: Examples, batch_size: int, on_batch: Callable[[], None] = lambda: None
) -> tuple[float, int | None] | None:
    """Return the mean loss over all targets that are neither masked nor ignored, as if all examples were one batch,
    and their number if they are a sequence of tokens for each example.

    Returns None if Keras's `evaluate` already gives that loss, or if the model has several losses.
    """
    is_mean = getattr(model.loss, "reduction", "mean") in ("mean", "sum_over_batch_size")
    if not is_mean or (ignored_class(model) is None and not has_mask(model)):
        return None

    losses = []
    counts = []
    are_tokens = False
    for batch in in_batches(examples, batch_size):
        on_batch()
        x, y, weights = keras.utils.unpack_x_y_sample_weight(batch)
        count = _counted_targets(model, x, y)
        if count is None:
            return None
        are_tokens = are_tokens or (len(y.shape) == 2 and y.shape[1] > 1)
        if count:
            model.reset_metrics()
            losses.append(model.test_on_batch(x, y, weights, return_dict=True).get("loss", np.nan))
            counts.append(count)
    if not counts:
        return None
    return float(np.average(losses, weights=counts)), sum(counts) if are_tokens else None


def _counted_targets(model: keras.Model, x: Any, y: Any) -> int | None:
    """Return the number of targets that count in a batch's loss; None if the model has several outputs, or leaves out
    no target."""
    if not hasattr(y, "shape"):
        return None
    ignored = ignored_class(model)
    is_labelled = None if ignored is None else as_numpy(y) != ignored
    outputs: Any = model(x, training=False) if has_mask(model) else None
    is_masked_sequence = hasattr(outputs, "shape") and len(outputs.shape) >= 3
    if not is_masked_sequence:
        return None if is_labelled is None else int(is_labelled.sum())

    positions_shape = tuple(outputs.shape[:-1])
    counted = np.ones(positions_shape) if is_labelled is None else is_labelled.reshape(positions_shape)
    unmasked_count = _UnmaskedSum(reduction="sum")(counted.astype(np.float32), outputs)
    return round(float(as_numpy(unmasked_count)))


class _UnmaskedSum(keras.losses.Loss):
    """Adds up the targets where the outputs are not masked. Keras has no public function that returns their mask."""

    def call(self, y_true: Any, y_pred: Any) -> Any:
        return y_true
