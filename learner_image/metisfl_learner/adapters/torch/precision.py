"""Training with float16: when it is impossible, and the loss scale of mixed precision."""

import math
from collections.abc import Mapping

import numpy as np
import torch
from torch import nn

from metisfl_learner.adapters.kept_arrays import KeptArrays
from metisfl_learner.adapters.torch.optimizers import OptimizerFactory
from metisfl_learner.learner import Array, LearnerContext

_SMALLEST_SCALE = 2.0**-24
"""The smallest positive float16."""


def needs_float32(model: nn.Module, optimizer: OptimizerFactory, mixed_precision: torch.dtype | None) -> bool:
    """Return whether a model has float16 parameters that cannot be trained as they are.

    GradScaler refuses float16 gradients. Optimisers such as Adam add `eps` to a divisor, and its default is 0 in
    float16, so they return NaN.
    """
    trainable = [parameter for parameter in model.parameters() if parameter.requires_grad]
    if not any(parameter.dtype == torch.float16 for parameter in trainable):
        return False
    eps = getattr(optimizer(trainable, 1.0), "defaults", {}).get("eps")
    eps_underflows = isinstance(eps, float) and not torch.tensor(eps).half()
    return mixed_precision == torch.float16 or eps_underflows


class KeptScale:
    """The loss scale from task to task. A new scaler skips steps until it has found a scale that fits."""

    _NAMES = ("scale", "_growth_tracker")

    def __init__(self, context: LearnerContext) -> None:
        self._kept = KeptArrays(context, "loss-scale")

    def scaler(self, device: torch.device) -> torch.amp.GradScaler:
        """Return a new GradScaler that continues with the saved loss scale, if there is one."""
        scaler = torch.amp.GradScaler(device.type)
        values = (value.item() for value in self._kept.load(self._arrays(scaler)))
        scaler.load_state_dict(scaler.state_dict() | dict(zip(self._NAMES, values, strict=True)))
        return scaler

    def keep(self, scaler: torch.amp.GradScaler, metrics: Mapping[str, float]) -> None:
        """Save the scaler's loss scale for the next task, unless non-finite values have made it collapse."""
        if not has_collapsed(scaler.get_scale(), metrics):
            self._kept.save(self._arrays(scaler))

    def _arrays(self, scaler: torch.amp.GradScaler) -> list[Array]:
        return [np.array(scaler.state_dict()[name]) for name in self._NAMES]


def has_collapsed(scale: float, metrics: Mapping[str, float]) -> bool:
    """Return whether non-finite values have shrunk the loss scale so far that later tasks would not recover.

    Each such step halves the scale. If the training loss in `metrics` is finite, a scale below 1 is legitimate, because
    the gradients may be large.
    """
    loss_is_finite = math.isfinite(metrics.get("train_loss", 0))
    return scale < (_SMALLEST_SCALE if loss_is_finite else 1)
