"""Training with float16: checkpoints that were saved in it, and the loss scale of mixed precision."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import chain
from typing import Any

import numpy as np
import torch
from torch import Tensor, nn

from metisfl_learner.adapters.kept_arrays import KeptArrays
from metisfl_learner.adapters.torch.batches import mapped
from metisfl_learner.adapters.torch.optimizers import OptimizerFactory


def needs_float32(model: nn.Module, optimizer: OptimizerFactory, mixed_precision: torch.dtype | None) -> bool:
    """Whether a model has float16 parameters that cannot be trained as they are.

    GradScaler refuses float16 gradients. Optimisers such as Adam add `eps` to a divisor, and its default is 0 in
    float16, so they return NaN.
    """
    trainable = [parameter for parameter in model.parameters() if parameter.requires_grad]
    if not any(parameter.dtype == torch.float16 for parameter in trainable):
        return False
    eps = getattr(optimizer(trainable, 1.0), "defaults", {}).get("eps")
    return mixed_precision == torch.float16 or (isinstance(eps, float) and not torch.tensor(eps).half())


def convert_to_float32(model: nn.Module) -> torch.dtype | None:
    """Convert the float16 tensors of a model, and return the type of autocast that it then needs.

    Frozen matrices stay in float16, as they are most of the memory of a model with adapters.
    """
    autocast = None
    for tensor in chain(model.parameters(), model.buffers()):
        if tensor.dtype != torch.float16:
            continue
        if isinstance(tensor, nn.Parameter) and not tensor.requires_grad and tensor.ndim > 1:
            autocast = torch.float16
        else:
            tensor.data = tensor.data.float()
    return autocast


@contextmanager
def continued_scaler(kept: KeptArrays, device: torch.device) -> Iterator[torch.amp.GradScaler]:
    """A scaler with the state of the last task's. A new one skips steps until it has found a scale that fits."""
    scaler, names = torch.amp.GradScaler(device.type), ("scale", "_growth_tracker")
    initial = scaler.state_dict()
    values = kept.load([np.array(initial[name]) for name in names])
    scaler.load_state_dict(initial | {name: value.item() for name, value in zip(names, values, strict=True)})
    yield scaler
    # A task whose loss is NaN halves the scale in each step, and it would not recover.
    if scaler.get_scale() >= 1:
        kept.save([np.array(scaler.state_dict()[name]) for name in names])


def without_float16(batch: Any) -> Any:
    """A batch for a model that was converted to float32."""
    return mapped(lambda x: x.float() if isinstance(x, Tensor) and x.dtype == torch.float16 else x, batch)
