"""Chooses the batch size for evaluations.

A batch of the training's size is known to fit into memory. Larger batches are faster, and are used for models whose
inputs and activations are small.
"""

from metisfl_learner.adapters.common import EVALUATION_BATCH

_BYTES_ABOVE_TRAINING = 2**21
"""The memory limit for an evaluation batch that is larger than a training batch.

It applies to the batch's inputs and to each layer's outputs.
"""

_BYTES_WITHOUT_TRAINING = 2**24
"""The memory limit for an evaluation batch of a learner that has not trained yet, such as an evaluator."""


def evaluation_size(example_bytes: int, training_size: int | None) -> int:
    """Return the batch size for an evaluation. `example_bytes` is the size of an example's inputs or of its largest
    activation. `training_size` is the batch size of the last training task."""
    limit_bytes = _BYTES_WITHOUT_TRAINING if training_size is None else _BYTES_ABOVE_TRAINING
    examples_within_limit = limit_bytes // max(1, example_bytes)
    size = max(training_size or 1, examples_within_limit)
    return min(EVALUATION_BATCH, size)
