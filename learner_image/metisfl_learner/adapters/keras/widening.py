"""Converts a built Keras model's trained 16-bit variables to float32, in which small steps are not rounded away."""

from collections.abc import Iterable
from typing import Any

import keras
import numpy as np

from metisfl.wire.layout import SIXTEEN_BITS


def widen(model: keras.Model, variables: Iterable[Any]) -> bool:
    """Convert these variables if they have 16 bits, with their layers' statistics. Returns whether any had.

    A layer in bfloat16 still computes in it, as mixed precision. One in float16 would need a loss scale for that, and
    computes in float32.
    """
    narrow_ids = {id(variable) for variable in variables if variable.dtype in SIXTEEN_BITS}
    if not narrow_ids:
        return False

    layers = [layer for layer in model._flatten_layers() if narrow_ids.intersection(map(id, layer.weights))]
    for layer in layers:
        for variable in (*layer._trainable_variables, *layer._non_trainable_variables):
            if id(variable) in narrow_ids or (variable.dtype in SIXTEEN_BITS and variable.ndim <= 1):
                _to_float32(variable)
        if layer.variable_dtype in SIXTEEN_BITS and layer.quantization_mode is None:
            layer.dtype_policy = "mixed_bfloat16" if layer.variable_dtype == "bfloat16" else "float32"
    if keras.backend.backend() == "torch":
        for layer in layers:
            layer._track_variables()

    model.train_function = model.test_function = model.predict_function = None
    optimizer = getattr(model, "optimizer", None)
    if optimizer is not None and optimizer.built:  # Its moments have the old type.
        model.optimizer = type(optimizer).from_config(optimizer.get_config())
    return True


def _to_float32(variable: Any) -> None:
    """Convert a variable in place. Keras has no public way to do that, and a clone would lose a subclass's state."""
    values = np.asarray(keras.ops.convert_to_numpy(variable), np.float32)
    variable._dtype = "float32"
    variable._initialize(keras.ops.convert_to_tensor(values))
