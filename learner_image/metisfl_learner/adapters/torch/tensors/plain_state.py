"""Finds the tensors of a module whose state is exactly its parameters and buffers.

Reading and writing these tensors has the same effect as `state_dict()` and `load_state_dict()`, and is much faster for
a model with many layers, because `load_state_dict()` compares every name with the prefix of every layer.
"""

from operator import attrgetter, itemgetter

import torch
from torch import Tensor, nn
from torch.nn.modules.batchnorm import _NormBase

from metisfl_learner.adapters.torch.tensors.buffers import is_expanded

_METHODS = frozenset({"state_dict", "load_state_dict", "_save_to_state_dict", "get_extra_state", "set_extra_state"})
_LOADER = "_load_from_state_dict"
STATE_METHODS = _METHODS | {_LOADER}
STATE_HOOKS = (
    "_state_dict_hooks",
    "_state_dict_pre_hooks",
    "_load_state_dict_pre_hooks",
    "_load_state_dict_post_hooks",
)
_hooks_in = itemgetter(*STATE_HOOKS)
_methods_of = attrgetter(*_METHODS)

# The loader of BatchNorm only adds a counter that old checkpoints lack.
_PLAIN_LOADERS = (nn.Module._load_from_state_dict, _NormBase._load_from_state_dict)


def plain_state(module: nn.Module) -> dict[str, Tensor] | None:
    """Return the module's parameters and buffers, with the names and in the order of its `state_dict()`.

    Return None if a layer has its own code or hooks for its state, or has a tensor that is not an ordinary one.
    """
    state: dict[str, Tensor] = {}
    plain_classes = set()
    unvisited = [("", module)]
    while unvisited:
        prefix, layer = unvisited.pop()
        if type(layer) not in plain_classes and not _is_plain_class(type(layer)):
            return None
        plain_classes.add(type(layer))
        if not _is_plain_instance(layer):
            return None

        for name, parameter in layer._parameters.items():
            if parameter is not None:
                state[prefix + name] = parameter
        for name, buffer in layer._buffers.items():
            if buffer is None or name in layer._non_persistent_buffers_set:
                continue
            if is_expanded(buffer):
                return None
            state[prefix + name] = buffer

        # Push the children in reverse, so that they are popped in their own order.
        for name, child in reversed(layer._modules.items()):
            if child is not None:
                unvisited.append((f"{prefix}{name}.", child))
    return state if all(map(_is_ordinary, state.values())) else None


def _is_plain_class(kind: type[nn.Module]) -> bool:
    """Return whether a module class saves and loads its state with PyTorch's own methods."""
    return _methods_of(kind) == _methods_of(nn.Module) and getattr(kind, _LOADER) in _PLAIN_LOADERS


def _is_plain_instance(layer: nn.Module) -> bool:
    """Return whether a layer has neither hooks for its state nor instance attributes that replace those methods."""
    attributes = vars(layer)
    if not attributes.keys().isdisjoint(STATE_METHODS):
        return False
    try:
        return not any(_hooks_in(attributes))
    except KeyError:
        # A wrapper that lacks these attributes may take them from the module that it wraps.
        return False


def _is_ordinary(tensor: Tensor) -> bool:
    if type(tensor) not in (Tensor, nn.Parameter):
        return False
    return tensor.layout is torch.strided and not (tensor.is_meta or tensor.is_quantized)
