"""Writes a model as a .keras file, loads that again, and compares it with the model."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import keras
import numpy as np

from metisfl_learner.adapters.exports import require_same_outputs
from metisfl_learner.adapters.keras.weights import array_of
from metisfl_learner.learner import Array
from metisfl_learner.warnings.pending_warnings import Warn

MODEL_FILE = "model.keras"
_ADVICE = "the get_config() of each layer must return all of its arguments, and its variables must be weights"


def export_keras(model: keras.Model, folder: Path, inputs: Any, warn: Warn) -> None:
    """Save a model in `folder`, and check that it loads again. `inputs` has a few examples, on which outputs are
    compared. Raises ValueError."""
    file = folder / MODEL_FILE
    model.save(file)
    trained = [array_of(variable) for variable in model.weights]
    expected = _outputs(model, inputs)
    is_random = not np.array_equal(expected, _outputs(model, inputs))
    layers = list(model._flatten_layers())
    # Keras saves layers with LoRA merged, so these have other weights afterwards.
    has_lora = any(getattr(layer, "lora_enabled", False) for layer in layers)
    try:
        # Users have their own classes, too. The file was written just now, so its Lambda layers are safe.
        own = {type(each).__name__: type(each) for each in layers if not type(each).__module__.startswith("keras.")}
        loaded = keras.saving.load_model(file, own, compile=False, safe_mode=False)
    except (TypeError, ValueError, NotImplementedError) as error:
        message = f"load_model cannot build the model from {MODEL_FILE}; build it yourself and call load_weights"
        warn("ExportNeedsCode", message, private=str(error).strip().rpartition("\n")[2])
        for variable in model.trainable_variables:
            variable.assign(keras.ops.zeros(variable.shape, variable.dtype))
        model.load_weights(file)
        loaded = model
    if not has_lora and _contents(map(array_of, loaded.weights)) != _contents(trained):
        raise ValueError(f"after {MODEL_FILE} is loaded, its weights differ from the trained ones; {_ADVICE}")
    if not is_random:
        coarse = any("16" in str(layer.compute_dtype) for layer in layers)
        require_same_outputs(_outputs(loaded, inputs), expected, _ADVICE, coarse=coarse)


def _outputs(model: keras.Model, inputs: Any) -> Array:
    outputs = keras.tree.flatten(model.predict(inputs, verbose=0))
    # Ragged and sparse outputs are left out.
    return np.concatenate([np.empty(0), *(each.ravel() for each in outputs if isinstance(each, np.ndarray))])


def _contents(arrays: Iterable[Array]) -> list[int]:
    """Return the hashes of the arrays without their order, which depends on the layers that are frozen."""
    return sorted(hash(array.tobytes()) for array in arrays)
