"""How many examples are evaluated at once.

A batch of the training's size is known to fit into memory. Larger batches are faster, and are used for models whose
inputs and activations are small.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

import torch
from torch import nn

from metisfl_learner.adapters.common import EVALUATION_BATCH
from metisfl_learner.adapters.torch.batches import batch_size, tensors_in

_BYTES_ABOVE_TRAINING = 2**21
"""A batch is only larger than those of training while its inputs and each layer's outputs are at most this large."""

_BYTES_WITHOUT_TRAINING = 2**24
"""The same limit for a learner that has had no training task, such as an evaluator."""


def evaluation_size(example_bytes: int, training_size: int | None) -> int:
    """`example_bytes`: see `bytes_per_example`. `training_size`: the batch size of the last training task."""
    limit = _BYTES_WITHOUT_TRAINING if training_size is None else _BYTES_ABOVE_TRAINING
    return min(EVALUATION_BATCH, max(training_size or 1, limit // max(1, example_bytes)))


def bytes_per_example(model: nn.Module, forward: Callable[[Any], Any], batch: Any) -> int:
    """The size of an example's inputs or of its largest activation, measured in `forward(batch)`.

    Inputs alone would not do: a language model computes hundreds of kilobytes of logits for a token of eight bytes.
    """
    sizes = [_bytes(batch)]
    with ExitStack() as hooks:
        # TorchScript has no hooks, and torch.compile would compile the model again with them.
        if not any(isinstance(m, torch.jit.ScriptModule) or hasattr(m, "_orig_mod") for m in model.modules()):
            for module in model.modules():
                hooks.enter_context(module.register_forward_hook(lambda _, __, out: sizes.append(_bytes(out))))
        sizes.append(_bytes(forward(batch)))
    return max(sizes) // max(1, batch_size(batch))


def _bytes(value: Any) -> int:
    return sum(tensor.numel() * tensor.element_size() for tensor in tensors_in(value))
