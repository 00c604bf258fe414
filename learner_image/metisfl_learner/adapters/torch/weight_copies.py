"""Moves an optimiser's copies of the weights along with the model.

Lookahead's slow weights, the iterate of a schedule-free optimiser and master weights would undo the loading of a
global model. Their offsets from the weights are therefore recorded after training, and added to the next weights.
Replacing the copies by the new weights would be wrong for optimisers such as MADGRAD, whose copy is a starting point.

PyTorch does not mark these entries of `optimizer.state`. They are recognised by their names or by their values.
"""

import re
from collections.abc import Iterator, Mapping
from typing import Any

import torch
from torch import Tensor, nn

type Offsets = Mapping[str, Mapping[int, Tensor]]
"""The differences between copies and weights, by the name of the state's entry and the position of the parameter."""

_COPY_NAMES = re.compile(r"z|x0|cached_params|.*(slow|lookahead|master)_(param|weight|buff).*")
"""The names of such entries in common packages. Values alone do not show a copy of weights that are still near 0."""

_MOMENTUM_NAMES = re.compile(r"m|v|.*(momentum|velocity|exp_avg).*")
"""These are no copies, although a momentum equals the weights after the first step of a model that starts at 0."""

_MIN_COMPARED_VALUES = 16
"""With fewer weights than this, a momentum could resemble them by chance."""

_MAX_SQUARED_DISTANCE = 0.25
"""The largest squared distance of a copy from the weights, as a share of their squared deviations from their mean."""


def offsets_of(optimizer: Any) -> Offsets:
    """Return the offsets of the optimiser's copies from the current weights. Most optimisers have none."""
    offsets = {}
    for name, pairs in _entries(optimizer):
        entry = name.rpartition("/")[2]
        if _MOMENTUM_NAMES.fullmatch(entry):
            continue
        if _COPY_NAMES.fullmatch(entry) or _resembles_weights(list(pairs.values())):
            offsets[name] = {index: _wide(copy).cpu() - _wide(weight).cpu() for index, (copy, weight) in pairs.items()}
    return offsets


def move_copies(optimizer: Any, offsets: Offsets) -> None:
    """Give the optimiser's copies these offsets from the current weights. A second call changes nothing."""
    if not offsets:
        return
    for name, pairs in _entries(optimizer):
        for index, offset in offsets.get(name, {}).items():
            if index in pairs:
                copy, weight = pairs[index]
                copy.detach().copy_(_wide(weight) + offset.to(weight.device))


def _entries(optimizer: Any) -> Iterator[tuple[str, dict[int, tuple[Tensor, Tensor]]]]:
    """Yield the name of each entry of the state that could be a copy, with its tensors and their parameters."""
    # A wrapper such as Lookahead has a state of its own, beside that of the optimiser in one of its attributes.
    attributes = getattr(optimizer, "__dict__", {})
    wrapped = {name: value for name, value in attributes.items() if isinstance(value, torch.optim.Optimizer)}
    for owner_name, owner in {"": optimizer, **wrapped}.items():
        state = getattr(owner, "state", None)
        if not isinstance(state, Mapping) or type(owner).__module__.startswith("torch.optim."):
            continue  # PyTorch's own optimisers never write a copy back.

        entries: dict[str, dict[int, tuple[Tensor, Tensor]]] = {}
        weights = [weight for group in getattr(owner, "param_groups", ()) for weight in group["params"]]
        for index, weight in enumerate(weights):
            values = state.get(weight)
            if not isinstance(values, Mapping):
                continue
            for name, value in values.items():
                if _is_plain(value) and _is_plain(weight) and value.shape == weight.shape:
                    entries.setdefault(f"{owner_name}/{name}", {})[index] = value, weight
        yield from entries.items()


def _is_plain(value: Any) -> bool:
    """Return whether `value` is a tensor of floats that is neither sharded, sparse nor quantised."""
    return type(value) in (Tensor, nn.Parameter) and value.layout is torch.strided and value.is_floating_point()


def _resembles_weights(pairs: list[tuple[Tensor, Tensor]]) -> bool:
    if sum(weight.numel() for _, weight in pairs) < _MIN_COMPARED_VALUES:
        return False
    distance = spread = 0.0
    for value, weight in pairs:
        wide = _wide(weight)
        distance += (_wide(value).to(wide.device) - wide).square().sum().item()
        spread += (wide - wide.mean()).square().sum().item()
    return distance < _MAX_SQUARED_DISTANCE * spread


def _wide(tensor: Tensor) -> Tensor:
    """Return the tensor in at least float32, without its gradient."""
    return tensor.detach().to(torch.promote_types(tensor.dtype, torch.float32))
