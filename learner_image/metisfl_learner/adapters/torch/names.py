"""The input names of a torch module and its examples: see `metisfl.wire.input_names`."""

from collections.abc import Collection, Iterable, Mapping
from typing import Any

from torch import nn
from torch.nn.modules.batchnorm import _NormBase

from metisfl_learner.adapters.found_names import found_names
from metisfl_learner.adapters.torch.tensors.wrappers import unwrapped

_NORMALISATIONS = (_NormBase, nn.GroupNorm, nn.LayerNorm)
_ADAPTER_FIELDS = {
    "adapter's rank": ("r", "rank_pattern"),
    "adapter's lora_alpha": ("lora_alpha", "alpha", "alpha_pattern", "use_rslora"),
}
"""The fields of PEFT's configurations, by the kind of names under which they are compared."""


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
    return found_names(unwrapped(model), train, test, holders) | adapter_settings(model)


def adapter_settings(model: nn.Module) -> dict[str, list[str]]:
    """Return the settings of a model's PEFT adapters that decide what their tensors mean; none without adapters."""
    # A wrapper and the model inside it share one dictionary of configurations.
    holders = (vars(layer).get("peft_config") for layer in model.modules())
    configs = {id(config): config for held in holders if isinstance(held, Mapping) for config in held.values()}
    settings = {
        kind: [_described(config, fields) for config in configs.values()] for kind, fields in _ADAPTER_FIELDS.items()
    }
    return {kind: values for kind, values in settings.items() if any(values)}


def _described(config: Any, fields: Iterable[str]) -> str:
    """Describe the fields that are set, in the same way for 16 and 16.0, and for patterns in any order."""
    numbers: dict[str, float] = {}
    for field in fields:
        if value := getattr(config, field, None):
            by_layer = value if isinstance(value, Mapping) else {"": value}
            numbers |= {f"{field} {layer}": float(number) for layer, number in by_layer.items()}
    return ", ".join(f"{name}={number}" for name, number in sorted(numbers.items()))
