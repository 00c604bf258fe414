"""Maps the names in a module's `state_dict()` to its parameters.

Comparing names is not enough: wrappers and scripts change those of `state_dict()`, but not those of
`named_parameters()`.
"""

from collections.abc import Hashable, Iterable, Mapping, Sequence

import torch
from torch import Tensor, nn

from metisfl_learner.adapters.torch.tensors.shards import is_sharded, local


def parameters_in_state(module: nn.Module) -> dict[str, nn.Parameter]:
    """Return the module's parameters by their names in the state. A tied parameter is included under each of its
    names."""
    by_name = dict(module.named_parameters(remove_duplicate=False))
    by_memory = {memory_of(parameter): parameter for parameter in by_name.values()}
    parameters = {}
    for name, value in module.state_dict(keep_vars=True).items():
        # If the state has a copy, such as one on the CPU, only its name is left to go by.
        parameter = value if isinstance(value, nn.Parameter) else by_memory.get(memory_of(value), by_name.get(name))
        if parameter is not None:
            parameters[name] = parameter
    return parameters


def first_names(in_state: Mapping[str, nn.Parameter], names: Sequence[str]) -> dict[int, str]:
    """Map the id of each parameter to the first of `names` under which it appears in `in_state`.

    A tied parameter has several names.
    """
    return {id(in_state[name]): name for name in reversed(names) if name in in_state}


def parameters_outside_state(module: nn.Module) -> dict[str, nn.Parameter]:
    """Return the parameters that `state_dict()` leaves out, by their names in `named_parameters()`."""
    inside = set(map(id, parameters_in_state(module).values()))
    return {name: parameter for name, parameter in module.named_parameters() if id(parameter) not in inside}


def tensors_outside(module: nn.Module, tensors: Iterable[Tensor]) -> list[Tensor]:
    """Return those of `tensors` that are neither parameters nor buffers of the module, each once."""
    outside = {id(tensor): tensor for tensor in tensors}
    if outside:
        for own in (*module.parameters(), *module.buffers()):
            outside.pop(id(own), None)
    return list(outside.values())


def memory_of(value: object) -> Hashable:
    """Return a key that identifies a tensor's memory.

    A tensor and its detached form have the same key, and a copy has another.
    """
    if is_sharded(value) and local(value).numel():
        value = local(value)
    if not isinstance(value, Tensor) or nn.parameter.is_lazy(value) or value.layout is not torch.strided:
        return id(value)
    if hasattr(value, "__tensor_flatten__") or not value.data_ptr():
        return id(value)
    return value.device, value.data_ptr(), value.dtype, value.shape, value.stride()
