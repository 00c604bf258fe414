"""Converts Keras's metrics to numbers by name, and detects an accuracy that does not fit the problem."""

from collections.abc import Mapping
from typing import Any

import keras
import numpy as np

from metisfl.wire.limits import MAX_METRICS
from metisfl_learner.adapters.common import metric_names
from metisfl_learner.adapters.keras.examples import Examples, as_numpy, targets

ACCURACY = ("accuracy", "acc")
"""The names of the accuracy metric for which Keras guesses the formula from the shapes of targets and outputs."""


def numbers(logs: Mapping[str, Any], prefix: str = "") -> dict[str, float]:
    """Convert Keras's logs to numbers. A metric with several values, such as F1Score, gives NAME_mean and, if there is
    room, NAME_0, NAME_1, …"""
    arrays = {prefix + name: as_numpy(value).astype(np.float64).ravel() for name, value in logs.items()}
    scalars = {}
    for name, array in arrays.items():
        scalars[name if array.size == 1 else f"{name}_mean"] = array.mean()

    for name, array in arrays.items():
        free_slots = MAX_METRICS - len(scalars)
        if 1 < array.size <= free_slots:
            scalars |= {f"{name}_{index}": value for index, value in enumerate(array)}
    return metric_names(scalars)


def accuracy_fault(model: keras.Model, examples: Examples) -> str | None:
    """Return why the metric "accuracy" is wrong for this model, and what to use instead; None if it is right or
    absent."""
    compiled = model._compile_metrics
    if compiled is None:
        return None
    has_plain_accuracy = _has_accuracy(compiled._user_metrics)
    has_weighted_accuracy = _has_accuracy(compiled._user_weighted_metrics)

    if (has_plain_accuracy or has_weighted_accuracy) and loss_name(model).startswith(("binary", "bce")):
        logits = returns_logits(model)
        remedy = f"use keras.metrics.BinaryAccuracy('accuracy', threshold={0.0 if logits else 0.5})"
        for y in targets(examples):
            if y.ndim == 1 or y.shape[-1] == 1:
                return f"it compares logits with 0.5; {remedy}" if logits else None
            if not np.allclose(y.sum(axis=-1), 1, atol=1e-2):
                return f"it assumes one class for each example, and the targets are multi-label; {remedy}"

    ignored = ignored_class(model)
    would_count_ignored = has_plain_accuracy and ignored is not None and not has_mask(model)
    if would_count_ignored and any((y == ignored).any() for y in targets(examples)):
        return "it counts ignored labels; use weighted_metrics=['accuracy'], with a sample_weight of 0 for them"
    return None


def loss_name(model: keras.Model) -> str:
    """Return the name of the model's loss in lower case, such as "binary_crossentropy" or "binarycrossentropy"."""
    loss = model.loss
    return str(loss if isinstance(loss, str) else getattr(loss, "__name__", type(loss).__name__)).lower()


def ignored_class(model: keras.Model) -> int | None:
    """Return the label that the loss leaves out."""
    ignored: int | None = getattr(model.loss, "_fn_kwargs", {}).get("ignore_class")
    return ignored


def returns_logits(model: keras.Model) -> bool:
    """Return whether the model's outputs are logits. After a sigmoid or softmax, Keras's losses use the logits before
    it, whatever `from_logits` says."""
    activation = getattr(model.layers[-1], "activation", None) if model.layers else None
    from_logits = getattr(model.loss, "_fn_kwargs", {}).get("from_logits")
    return bool(from_logits) and activation not in (keras.activations.sigmoid, keras.activations.softmax)


def _has_accuracy(metrics: Any) -> bool:
    return any(isinstance(metric, str) and metric in ACCURACY for metric in keras.tree.flatten(metrics))


def has_mask(model: keras.Model) -> bool:
    """Return whether a layer masks positions. Metrics leave these out, and they usually are those with ignored
    labels."""
    layers = model._flatten_layers()
    return any(isinstance(layer, keras.layers.Masking) or getattr(layer, "mask_zero", False) for layer in layers)
