"""Writes a model as a .keras file, loads that again, and compares it with the model."""

from collections.abc import Iterable
from pathlib import Path
from typing import Any

import keras
import numpy as np

from metisfl.faults import Warn
from metisfl_learner.adapters.exports import require_same_outputs
from metisfl_learner.adapters.keras.weights import array_of
from metisfl_learner.learner import Array

MODEL_FILE = "model.keras"
_ADVICE = "the get_config() of each layer must return all of its arguments, and its variables must be weights"


def export_keras(model: keras.Model, folder: Path, inputs: Any, warn: Warn) -> None:
    """Save a model in `folder`, load it again, and check that its weights and outputs are unchanged.

    `inputs` has a few examples, on which the outputs are compared. Raises ValueError if the check fails.
    """
    file = folder / MODEL_FILE
    model.save(file)

    trained = [array_of(variable) for variable in model.weights]
    expected = _flat_outputs(model, inputs)
    is_random = not np.array_equal(expected, _flat_outputs(model, inputs))
    layers = list(model._flatten_layers())
    # Keras saves layers with LoRA merged, so these have other weights afterwards.
    has_lora = any(getattr(layer, "lora_enabled", False) for layer in layers)

    try:
        # Whoever loads the export has the custom classes too. The file is our own, so its Lambda layers are safe.
        classes = [type(layer) for layer in layers]
        custom_classes = {cls.__name__: cls for cls in classes if not cls.__module__.startswith("keras.")}
        loaded = keras.saving.load_model(file, custom_classes, compile=False, safe_mode=False)
    except (TypeError, ValueError, NotImplementedError) as error:
        message = f"load_model cannot build the model from {MODEL_FILE}; build it yourself and call load_weights"
        warn("ExportNeedsCode", message, private=str(error).strip().rpartition("\n")[2])
        # Check load_weights instead. Zero the weights first, so that one that is not loaded shows as a difference.
        for variable in model.trainable_variables:
            variable.assign(keras.ops.zeros(variable.shape, variable.dtype))
        model.load_weights(file)
        loaded = model

    if not has_lora and _sorted_hashes(map(array_of, loaded.weights)) != _sorted_hashes(trained):
        raise ValueError(f"after {MODEL_FILE} is loaded, its weights differ from the trained ones; {_ADVICE}")
    if not is_random:
        coarse = any("16" in str(layer.compute_dtype) for layer in layers)
        require_same_outputs(_flat_outputs(loaded, inputs), expected, _ADVICE, coarse=coarse)


def invented_inputs(model: keras.Model, features: int) -> Array | None:
    """Return a few rows with this many features or else in the shape of the model's input, or None if it is unknown."""
    shape = (None, features) if features else getattr(model, "input_shape", None)
    if not isinstance(shape, tuple) or None in shape[1:]:
        return None
    return np.random.default_rng(0).random((4, *shape[1:]), np.float32)


def _flat_outputs(model: keras.Model, inputs: Any) -> Array:
    """Return the model's predictions for `inputs` as one vector."""
    outputs = [] if inputs is None else keras.tree.flatten(model.predict(inputs, verbose=0))
    # Ragged and sparse outputs are left out.
    return np.concatenate([np.empty(0), *(output.ravel() for output in outputs if isinstance(output, np.ndarray))])


def _sorted_hashes(arrays: Iterable[Array]) -> list[int]:
    """Return the arrays' hashes, sorted because the order of weights depends on which layers are frozen."""
    return sorted(hash(array.tobytes()) for array in arrays)
