"""Converts a 16-bit module to float32 for loops that the user has written for its original type.

Such a loop passes 16-bit inputs, expects 16-bit outputs, and enters no autocast. So the module enters it, in whichever
layer the loop calls. It then computes as before, and only its trained parameters and their gradients are wider.
"""

import gc
from collections.abc import Collection, Iterator
from functools import wraps
from types import MethodType
from typing import Any

import torch
from torch import nn
from torch.nn.parallel import DistributedDataParallel

from metisfl_learner.adapters.torch.widening import required_autocast, widen


def widen_for_own_loops(model: nn.Module, types: Collection[torch.dtype]) -> torch.dtype:
    """Convert the trainable parameters of these types, and return the type in which the model computes.

    Optimisers and DistributedDataParallel wrappers that already have the parameters keep working.
    """
    narrow = {parameter for parameter in model.parameters() if parameter.dtype in types}
    widen(model, types)
    converted = {parameter for parameter in narrow if parameter.dtype not in types}
    dtype = required_autocast(model) or min(types, key=str)
    for layer in model.modules():
        # A frozen layer needs autocast too, because the loop may give it the float32 output of a converted one.
        if type(layer).forward is not nn.Module.forward and not narrow.isdisjoint(layer.parameters()):
            _compute_in(layer, dtype)

    for optimizer in _instances(torch.optim.Optimizer):
        for parameter in converted.intersection(getattr(optimizer, "state", ())):
            state = optimizer.state[parameter]
            state |= {name: value.float() for name, value in state.items() if getattr(value, "dtype", None) in types}
    for wrapper in _instances(DistributedDataParallel):
        if not converted.isdisjoint(wrapper.parameters()):
            _renew_buckets(wrapper)
    return dtype


def _compute_in(layer: nn.Module, dtype: torch.dtype) -> None:
    """Run a layer's `forward` under autocast, unless its caller has entered one.

    Hooks would be simpler, but torch.compile cannot trace an autocast that one enters and another leaves. A bound
    method follows its layer into a deep copy, and is pickled by its name, so a saved model does not need this package.
    """
    earlier = layer.forward
    # A library may have replaced the method by a callable that takes no `self`.
    function = getattr(earlier, "__func__", lambda _, /, *inputs, **options: earlier(*inputs, **options))

    @wraps(type(layer).forward)
    def forward(self: nn.Module, /, *inputs: Any, **options: Any) -> Any:
        parameter = next(self.parameters(), None)
        device_type = "cuda" if parameter is None else parameter.device.type  # DataParallel's replicas have none.
        if torch.is_autocast_enabled(device_type):
            return function(self, *inputs, **options)
        with torch.autocast(device_type, dtype):
            return function(self, *inputs, **options)

    def _replicate_for_data_parallel(self: nn.Module) -> nn.Module:
        """Return a shallow copy whose `forward` uses the copy's parameters."""
        replica: nn.Module = type(self)._replicate_for_data_parallel(self)
        replica.forward = MethodType(forward, replica)
        return replica

    forward.__name__ = "forward"
    for method in (forward, _replicate_for_data_parallel):
        setattr(layer, method.__name__, MethodType(method, layer))


def _instances[T](kind: type[T]) -> Iterator[T]:
    """Yield this process's objects of a class. A parameter does not know who holds it, and a script need not say."""
    return (each for each in gc.get_objects() if issubclass(type(each), kind))


def _renew_buckets(wrapper: Any) -> None:
    """Let DistributedDataParallel allocate its buckets of gradients again, in the parameters' present types."""
    hooks = wrapper._comm_hooks
    wrapper.__setstate__(vars(wrapper) | {"_comm_hooks": [], "_has_rebuilt_buckets": False})
    for hook, state in hooks:
        wrapper.register_comm_hook(state, hook)
