"""Loads weights that were trained with another release of Transformers, which renames tensors now and then."""

from __future__ import annotations

import copy
import sys
from collections.abc import Mapping

from torch import Tensor, nn

from metisfl_learner.exits import DataError


def with_current_names(weights: Mapping[str, Tensor], model: nn.Module) -> dict[str, Tensor]:
    """Return the weights as the networks of Transformers within `model` name them today.

    The library converts them, as it does those of a checkpoint. Raises DataError if it cannot.
    """
    converted = dict(weights)
    transformers = sys.modules.get("transformers")
    if transformers is None:
        return converted
    outer: list[str] = []
    for path, network in model.named_modules():
        prefix = f"{path}." if path else ""
        if not isinstance(network, transformers.PreTrainedModel) or prefix.startswith(tuple(outer)):
            continue
        outer.append(prefix)
        own = {name.removeprefix(prefix): converted.pop(name) for name in weights if name.startswith(prefix)}
        if own and own.keys() != network.state_dict().keys():
            loaded, loading = type(network).from_pretrained(
                None, config=copy.deepcopy(network.config), state_dict=own, output_loading_info=True
            )
            if unknown := [*loading["missing_keys"], *loading["unexpected_keys"]]:
                raise DataError(_needs_release(prefix + min(unknown), network, transformers.__version__))
            own = loaded.state_dict()
        converted |= {prefix + name: tensor for name, tensor in own.items()}
    return converted


def _needs_release(tensor: str, network: nn.Module, installed: str) -> str:
    problem = f"the trained model and the network of Transformers {installed} differ in the tensor '{tensor}'"
    stated = getattr(network.config, "transformers_version", None)
    if stated and stated != installed:
        return f"{problem}. The network was made for release {stated}; run `pip install transformers=={stated}`"
    return f"{problem}. Build the same network as in training, with the release of Transformers that the sites had"
