"""BatchNorm layers: which are frozen, which tensors they have, and the batches that they cannot normalise."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from torch import nn
from torch.nn.modules.batchnorm import _BatchNorm, _NormBase

from metisfl_learner.adapters.torch.batches import batch_size


def frozen_norms(model: nn.Module) -> list[nn.Module]:
    """The layers with running statistics that were put into evaluation mode in order to freeze them.

    The mode alone does not show that, because pretrained models are often loaded in it. Either the layer's parent is in
    training mode, or the layer needs no gradients. For a layer without parameters, those of its parent count.
    """
    return [
        layer
        for parent in model.modules()
        for layer in parent.children()
        if isinstance(layer, _NormBase)
        and not layer.training
        and (parent.training or not any(p.requires_grad for p in (layer if layer.affine else parent).parameters()))
    ]


def names_without_batch_norm(model: nn.Module) -> list[str]:
    """The names of all tensors that do not belong to a BatchNorm layer: `send` for FedBN (arXiv 2102.07623)."""
    layers = {name for name, layer in model.named_modules(remove_duplicate=False) if isinstance(layer, _BatchNorm)}
    return [name for name in model.state_dict() if name.rpartition(".")[0] not in layers]


def normalises_batches(model: nn.Module) -> bool:
    """Whether a model uses the mean and variance of its batches."""
    return any(isinstance(module, _BatchNorm) and module.training for module in model.modules())


def without_single_examples(batches: Iterable[Any]) -> Iterator[Any]:
    """Leave out batches of one example, which remain at the end of an epoch; not where all batches are like that."""
    largest = 0
    for batch in batches:
        size = batch_size(batch)
        largest = max(largest, size)
        if size != 1 or largest == 1:
            yield batch
