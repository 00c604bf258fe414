"""BatchNorm layers: which are frozen, which tensors they have, and the batches that they cannot normalise."""

from collections.abc import Collection, Iterable, Iterator
from typing import Any

from torch import nn
from torch.nn.modules.batchnorm import _BatchNorm, _NormBase
from torch.nn.modules.dropout import _DropoutNd

from metisfl.text import listed
from metisfl_learner.adapters.torch.tensors.parameter_names import memory_of
from metisfl_learner.adapters.torch.tensors.structure import Structure
from metisfl_learner.checks.example_sets.forms import (
    batch_size,
)
from metisfl_learner.checks.notes import log_once
from metisfl_learner.context.usage import Usage

_SHOWN_LAYERS = 8


def frozen_norms(structure: Structure) -> list[nn.Module]:
    """Return the normalisation layers that the user has frozen by putting them into evaluation mode.

    The mode alone does not show this intention, because pretrained models are often loaded in evaluation mode. A layer
    counts as frozen if it needs no gradients, or if it was singled out: its parent is in training mode, and none of its
    siblings seems to be in evaluation mode merely from loading. The log names the frozen layers, and those
    for which the intention is unclear.
    """
    if all(layer.training for layer in structure.layers if isinstance(layer, _NormBase)):
        return []

    frozen: dict[str, nn.Module] = {}
    unclear = []
    for path, parent in structure.module.named_modules():
        for name, layer in parent.named_children():
            if not isinstance(layer, _NormBase) or layer.training:
                continue
            name = f"{path}.{name}".lstrip(".")
            singled_out = parent.training and not any(map(_looks_loaded, parent.children()))
            if singled_out or _needs_no_gradients(layer if layer.affine else parent):
                frozen[name] = layer
            elif parent.training:
                unclear.append(name)
    if frozen:
        log_once(
            f"these layers are in evaluation mode, so their statistics do not change in training: {_listed(frozen)}. "
            "To train them, call model.train() in the learner's constructor",
        )
    if unclear:
        log_once(
            f"these layers are trained, because they seem to be in evaluation mode only from loading, like the layers "
            f"beside them: {_listed(unclear)}. Call model.train() in the learner's constructor, and then eval() on "
            "the layers that you want to freeze",
        )
    return list(frozen.values())


def _looks_loaded(module: nn.Module) -> bool:
    """Return whether a module seems to be in evaluation mode only because it was loaded that way.

    That is assumed if the mode has no effect on the module, and its parameters are not frozen.
    """
    if module.training or isinstance(module, _NormBase | _DropoutNd):
        return False
    has_no_parameters = next(module.parameters(), None) is None
    return has_no_parameters or not _needs_no_gradients(module)


def _needs_no_gradients(module: nn.Module) -> bool:
    return not any(parameter.requires_grad for parameter in module.parameters())


def _listed(names: Collection[str]) -> str:
    return listed((f"'{name}'" for name in names), _SHOWN_LAYERS)


def names_without_batch_norm(model: nn.Module) -> list[str]:
    """Return the names of all tensors that do not belong to a BatchNorm layer. Pass the result as the `send` argument
    of `TorchLearner` to keep the BatchNorm layers local to each site, as in FedBN (arXiv 2102.07623)."""
    layers = {
        name: module for name, module in model.named_modules(remove_duplicate=False) if isinstance(module, _BatchNorm)
    }
    layer_memory = {
        memory_of(tensor) for layer in layers.values() for tensor in (*layer.parameters(), *layer.buffers())
    }
    state = model.state_dict(keep_vars=True)
    return [
        name for name in state if memory_of(state[name]) not in layer_memory and name.rpartition(".")[0] not in layers
    ]


def normalises_batches(layers: Iterable[nn.Module]) -> bool:
    """Return whether one of a model's layers uses the mean and variance of its batches."""
    return any(isinstance(layer, _BatchNorm) and layer.training for layer in layers)


def without_single_examples(batches: Iterable[Any], usage: Usage | None = None) -> Iterator[Any]:
    """Leave out the batches of one example that remain at the end of an epoch, unless all batches have one example."""
    largest = 0
    for batch in batches:
        size = batch_size(batch)
        largest = max(largest, size)
        if size != 1 or largest == 1:
            yield batch
        elif usage is not None:
            usage.retract()
