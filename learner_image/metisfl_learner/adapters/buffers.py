"""Guesses from names and values which arrays of a model are buffers, that is, not trained by an optimiser."""

from __future__ import annotations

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
    found = {str(name) for name in given}
    if unknown := found - weights.keys():
        raise ValueError(f"not_trainable has '{min(unknown)}', which is not the name or index of an array of the model")
    found.update(filter(_STATISTICS.search, weights))
    if all(name.isdecimal() for name in weights):
        names = list(weights)
        arrays = list(weights.values())
        for start in range(len(arrays)):
            if _is_pytorch_statistics(arrays[start : start + 3]):
                found.update(names[start : start + 3])
            elif _is_new_keras_layer(arrays[start : start + 4]):
                found.update(names[start + 2 : start + 4])
    return [name for name in weights if name in found]


def _is_pytorch_statistics(arrays: Sequence[Any]) -> bool:
    """Return whether these are the mean, the variance and the number of batches of PyTorch's BatchNorm."""
    return len(arrays) == 3 and _are_vectors(arrays[:2]) and (arrays[2].shape, arrays[2].dtype) == ((), np.int64)


def _is_new_keras_layer(arrays: Sequence[Any]) -> bool:
    """Return whether these are the scale, offset, mean and variance of Keras's BatchNormalization, with their initial
    values."""
    if len(arrays) != 4 or not _are_vectors(arrays):
        return False
    return all((array == value).all() for array, value in zip(arrays, (1, 0, 0, 1), strict=True))


def _are_vectors(arrays: Sequence[Any]) -> bool:
    return all(array.ndim == 1 and array.shape == arrays[0].shape and array.dtype.kind == "f" for array in arrays)
