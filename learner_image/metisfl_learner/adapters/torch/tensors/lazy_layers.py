"""Gives lazy layers, such as LazyLinear, their shapes, which the federation needs before the first round."""

from collections.abc import Callable
from contextlib import ExitStack

import torch
from torch import nn
from torch.nn.modules.lazy import LazyModuleMixin


def initialise_lazy_layers(model: nn.Module, evaluate: Callable[[], object]) -> None:
    """Call `evaluate` once in evaluation mode if the model has lazy layers, so that they create their parameters.

    The modes of all layers are restored afterwards.
    """
    if any(map(nn.parameter.is_lazy, (*model.parameters(), *model.buffers()))):
        lazy_layers = [layer for layer in model.modules() if isinstance(layer, LazyModuleMixin)]
        with ExitStack() as restore:
            for layer in model.modules():
                restore.callback(setattr, layer, "training", layer.training)
            for layer in lazy_layers:
                # Parameters that are created in inference mode cannot be trained.
                layer.initialize_parameters = torch.inference_mode(False)(layer.initialize_parameters)
                restore.callback(delattr, layer, "initialize_parameters")
            restore.callback(model.train, model.training)
            model.eval()
            evaluate()


def require_shapes(model: nn.Module) -> None:
    """Raise ValueError if a parameter has no shape yet."""
    for name, tensor in (*model.named_parameters(), *model.named_buffers()):
        if nn.parameter.is_lazy(tensor):
            raise ValueError(
                f"'{name}' belongs to a lazy layer that no evaluation uses, so its shape is unknown; call the model "
                "with one batch before the loop"
            )
