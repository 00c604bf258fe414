"""The memory that one example needs, which limits the size of an evaluation's batches."""

from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

import torch
from torch import nn

from metisfl_learner.adapters.torch.batches import tensors_in
from metisfl_learner.checks.example_sets.forms import (
    batch_size,
)


def bytes_per_example(model: nn.Module, forward: Callable[[Any], Any], batch: Any) -> int:
    """Return the size of an example's inputs or of its largest activation, measured in `forward(batch)`.

    Inputs alone would not do: a language model computes hundreds of kilobytes of logits for a token of eight bytes.
    """
    sizes = [_bytes(batch)]
    with ExitStack() as hooks:
        # TorchScript has no hooks, and torch.compile would compile the model again with them.
        if not any(map(_is_compiled, model.modules())):
            for module in model.modules():
                hooks.enter_context(module.register_forward_hook(lambda _, __, out: sizes.append(_bytes(out))))
        sizes.append(_bytes(forward(batch)))
    return max(sizes) // max(1, batch_size(batch))


def _is_compiled(module: nn.Module) -> bool:
    return isinstance(module, torch.jit.ScriptModule) or hasattr(module, "_orig_mod")


def _bytes(value: Any) -> int:
    return sum(tensor.numel() * tensor.element_size() for tensor in tensors_in(value))
