"""Switches a module between training and evaluation mode.

The weights of some layers depend on their mode. Those of loralib, for example, add their adapter to their weight in
`eval()`, and subtract it in `train()`. The federation's tensors are those of training mode, so a module is read and
written in that mode.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from torch import nn

from metisfl.user_code.signatures import signature_of
from metisfl_learner.adapters.torch.tensors.structure import Structure


def set_mode(structure: Structure, *, training: bool) -> None:
    """Do what the module's `train(training)` does."""
    if structure.has_plain_modes:
        # Module.__setattr__ would first look for the name among the layer's parameters, buffers and children.
        for layer in structure.layers:
            object.__setattr__(layer, "training", training)
    else:
        structure.module.train(training)
        structure.refresh()


def switching_layers(structure: Structure) -> list[nn.Module]:
    """Return the layers that run code of their own when their mode changes, parents first."""
    # Some scripts give the name `train` to a method with their training loop.
    return [
        layer
        for layer in structure.layers_with_own_train
        if not layer.training or "mode" in signature_of(type(layer).train).parameters
    ]


@contextmanager
def training_mode(structure: Structure) -> Iterator[bool]:
    """Give the module's tensors the values of training mode for the block, and restore the modes afterwards.

    Yields whether the tensors may change at the end of the block, so that a caller who keeps them must copy them.
    """
    layers = switching_layers(structure)
    if not layers:
        yield False
        return

    modes = {id(layer): layer.training for layer in structure.layers}
    # Even a layer whose flag is set may need this, because Lightning only resets the flags after a validation.
    for layer in layers:
        layer.train(True)
    structure.refresh()
    try:
        yield not all(modes[id(layer)] for layer in layers)
    finally:
        for layer in layers:
            if layer.training != modes[id(layer)]:
                layer.train(modes[id(layer)])
        structure.refresh()
        for layer in structure.layers:
            layer.training = modes.get(id(layer), layer.training)
