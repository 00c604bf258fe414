"""How many examples of arrays a Keras model evaluates at once."""

import math

import keras

from metisfl_learner.adapters.evaluation_size import evaluation_size

_KERAS_DEFAULT = 32
_BYTES_PER_VALUE = 4


def batch_size(model: keras.Model, training_size: int | None) -> int:
    """Return the batch size for an evaluation. `training_size` is that of the last training task, and is used if the
    activations' sizes are unknown."""
    try:
        layers = model._flatten_layers(include_self=False)
        shapes = [tensor.shape[1:] for layer in layers for tensor in keras.tree.flatten(layer.output)]
    except AttributeError, ValueError:  # The layers of a subclassed model have no symbolic outputs.
        shapes = []
    if not shapes or any(None in shape for shape in shapes):
        return training_size or _KERAS_DEFAULT
    largest_activation_bytes = _BYTES_PER_VALUE * max(map(math.prod, shapes))
    return evaluation_size(largest_activation_bytes, training_size)
