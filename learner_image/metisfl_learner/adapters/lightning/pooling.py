"""Pooled metrics from what validation_step() returns."""

from collections.abc import Callable, Mapping
from typing import Any

import torch

from metisfl_learner.adapters.logits import add_outputs
from metisfl_learner.learner import Array
from metisfl_learner.pooling import PooledMetrics


def pooling_hooks(pooled: PooledMetrics) -> dict[str, Callable[..., None]]:
    """Return the callback hooks that add the outputs and targets of each validation batch to `pooled`.

    The hooks raise ValueError if validation_step() does not return suitable outputs and targets.
    """

    def add(trainer: Any, module: Any, returned: Any, *batch: Any) -> None:
        if not (isinstance(returned, Mapping) and {"outputs", "targets"} <= returned.keys()):
            raise ValueError('for pooled_metrics, validation_step() must return {"outputs": …, "targets": …}')
        add_outputs(pooled, _array(returned["outputs"]), _array(returned["targets"]), channel_axis=1)

    return {"on_validation_batch_end": add} if pooled.names else {}


def _array(values: Any) -> Array:
    """Convert values to an array, with floats as float64, because NumPy has no bfloat16."""
    tensor = torch.as_tensor(values).detach().cpu()
    return (tensor.double() if tensor.is_floating_point() else tensor).numpy()
