"""The input names of a torch module and its examples: see `metisfl.wire.input_names`."""

from collections.abc import Collection, Iterable
from typing import Any

from torch import nn
from torch.nn.modules.batchnorm import _NormBase

from metisfl_learner.adapters.found_names import found_names
from metisfl_learner.adapters.torch.tensors.wrappers import unwrapped

_NORMALISATIONS = (_NormBase, nn.GroupNorm, nn.LayerNorm)


def module_names(
    model: nn.Module, personal: Collection[str], train: Any, test: Any, holders: Iterable[Any]
) -> dict[str, list[str]]:
    """Return the names that must be equal at all sites, for a model with these `personal` tensors.

    With a personal head or embedding, sites may differ on purpose, so there are none. A normalisation layer cannot
    give a class or a token another meaning. See `found_names` for the other arguments.
    """
    layers = dict(model.named_modules(remove_duplicate=False)) if personal else {}
    owners = (layers.get(name.rpartition(".")[0]) for name in personal)
    if not all(isinstance(owner, _NORMALISATIONS) for owner in owners):
        return {}
    return found_names(unwrapped(model), train, test, holders)
