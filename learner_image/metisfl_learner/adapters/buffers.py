"""Guesses from names and values which arrays of a model are buffers, that is, not trained by an optimiser."""

import re
from collections.abc import Collection, Sequence
from typing import Any

import numpy as np

from metisfl_learner.learner import Weights

_STATISTICS = re.compile(r"(^|[./])((running|moving)_(mean|var|variance)|num_batches_tracked|batch_stats)($|[./:])")


def buffers(weights: Weights, given: Collection[str | int] = ()) -> list[str]:
    """Return the names of the arrays that no optimiser trains: `given`, and the statistics of batch normalisation.

    Raises ValueError if one of `given` is not in the model.
    """
    buffer_names = {str(name) for name in given}
    if unknown := buffer_names - weights.keys():
        raise ValueError(f"not_trainable has '{min(unknown)}', which is not the name or index of an array of the model")
    buffer_names.update(filter(_STATISTICS.search, weights))

    # The arrays of a list have only indices as names, so look for runs of arrays that resemble a normalisation layer.
    if all(name.isdecimal() for name in weights):
        names = list(weights)
        arrays = list(weights.values())
        for start in range(len(arrays)):
            if _is_pytorch_statistics(arrays[start : start + 3]):
                buffer_names.update(names[start : start + 3])
            elif _is_new_keras_layer(arrays[start : start + 4]):
                buffer_names.update(names[start + 2 : start + 4])  # The scale and the offset are trained.
    return [name for name in weights if name in buffer_names]


def _is_pytorch_statistics(arrays: Sequence[Any]) -> bool:
    """Return whether these are the mean, the variance and the number of batches of PyTorch's BatchNorm."""
    if len(arrays) != 3:
        return False
    mean, variance, batch_count = arrays
    return _are_vectors([mean, variance]) and (batch_count.shape, batch_count.dtype) == ((), np.int64)


def _is_new_keras_layer(arrays: Sequence[Any]) -> bool:
    """Return whether these are the scale, offset, mean and variance of Keras's BatchNormalization, with their initial
    values."""
    if len(arrays) != 4 or not _are_vectors(arrays):
        return False
    return all((array == value).all() for array, value in zip(arrays, (1, 0, 0, 1), strict=True))


def _are_vectors(arrays: Sequence[Any]) -> bool:
    """Return whether all arrays are floating-point vectors of the same length."""
    return all(array.ndim == 1 and array.shape == arrays[0].shape and array.dtype.kind == "f" for array in arrays)
