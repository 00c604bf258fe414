"""Layers whose weights depend on their mode.

Those of loralib, for example, add their adapter to their weight in `eval()`, and subtract it in `train()`. The
federation's tensors are those of training mode, so a module is read and written in that mode.
"""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from contextlib import contextmanager

from torch import nn

_PLAIN_PACKAGES = ("torch.", "transformers.")
"""The packages whose methods `train` change no weights."""


def switching_layers(module: nn.Module) -> list[nn.Module]:
    """Return the layers that run code of their own when their mode changes, parents first."""
    return [layer for layer in module.modules() if _has_own_switch(layer)]


def _has_own_switch(layer: nn.Module) -> bool:
    train = type(layer).train
    if train is nn.Module.train or getattr(train, "__module__", "").startswith(_PLAIN_PACKAGES):
        return False
    # Some scripts give this name to a method with their training loop.
    return not layer.training or "mode" in inspect.signature(train).parameters


@contextmanager
def training_mode(module: nn.Module) -> Iterator[bool]:
    """Give the module's tensors the values of training mode for the block, and restore the modes afterwards.

    Yields whether the tensors may change at the end of the block, so that a caller who keeps them must copy them.
    """
    layers = switching_layers(module)
    if not layers:
        yield False
        return

    modes = {id(layer): layer.training for layer in module.modules()}
    # Even a layer whose flag is set may need this, because Lightning only resets the flags after a validation.
    for layer in layers:
        layer.train(True)
    try:
        yield not all(modes[id(layer)] for layer in layers)
    finally:
        for layer in layers:
            if layer.training != modes[id(layer)]:
                layer.train(modes[id(layer)])
        for layer in module.modules():
            layer.training = modes.get(id(layer), layer.training)
