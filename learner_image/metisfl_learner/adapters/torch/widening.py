"""Converts a module's trained 16-bit parameters to float32.

A step of less than 1/256 of a weight is rounded away in bfloat16, at the site and again in the mean. Most steps of a
fine-tuning are that small.
"""

from collections.abc import Collection, Mapping
from itertools import chain, filterfalse
from typing import Any

import torch
from torch import Tensor, nn

from metisfl_learner.adapters.torch.batches import mapped
from metisfl_learner.adapters.torch.tensors.quantized import is_packed
from metisfl_learner.adapters.torch.tensors.shards import is_sharded, shards_to_float32

SIXTEEN_BITS = frozenset({torch.bfloat16, torch.float16})


def types_to_widen(model: nn.Module, *, keep_bfloat16: bool) -> set[torch.dtype]:
    """Return the 16-bit types of a model's trainable parameters, without bfloat16 if that is kept."""
    types = {parameter.dtype for parameter in model.parameters() if parameter.requires_grad} & SIXTEEN_BITS
    return types - {torch.bfloat16} if keep_bfloat16 else types


def widen(model: nn.Module, types: Collection[torch.dtype]) -> None:
    """Convert the trainable parameters of these types to float32, with the buffers that must match them.

    Frozen parameters are most of the memory of a model with adapters, so they stay, and with them their layers'
    buffers. In float16, only frozen matrices do, because stored models have the other tensors in float32.
    """
    tensors: list[Tensor] = []
    for layer in model.modules():
        frozen = []
        for parameter in layer.parameters(recurse=False):
            if parameter.dtype not in types:
                continue
            if parameter.requires_grad or (parameter.dtype == torch.float16 and parameter.ndim <= 1):
                tensors.append(parameter)
            else:
                frozen.append(parameter)

        for buffer in layer.buffers(recurse=False):
            if buffer.dtype in types and (buffer.dtype == torch.float16 or not frozen):
                tensors.append(buffer)

        is_normalisation = all(parameter.ndim == 1 for parameter in frozen) and not any(layer.children())
        if frozen and is_normalisation and _match_inputs not in layer._forward_pre_hooks.values():
            layer.register_forward_pre_hook(_match_inputs)

    for tensor in filterfalse(is_sharded, tensors):
        _to_float32(tensor)
    if sharded := set(filter(is_sharded, tensors)):
        shards_to_float32(model, sharded)


def required_autocast(model: nn.Module) -> torch.dtype | None:
    """Return the type of a model's frozen 16-bit parameters, which need autocast beside trained ones in float32."""
    frozen = (each for each in model.parameters() if not each.requires_grad and not is_packed(each))
    return next((parameter.dtype for parameter in frozen if parameter.dtype in SIXTEEN_BITS), None)


def faster_autocast(device: torch.device) -> torch.dtype | None:
    """Return bfloat16 if the device has units that multiply matrices in it."""
    if device.type == "cuda":
        is_faster = torch.cuda.is_bf16_supported(including_emulation=False)
    else:
        is_faster = device.type == "cpu" and torch.cpu._is_amx_tile_supported()
    return torch.bfloat16 if is_faster else None


def widened_batch(batch: Any) -> Any:
    """Return a batch with its 16-bit tensors in float32. One without such tensors keeps its containers."""
    narrow: list[Tensor] = []

    def convert(value: Any) -> Any:
        if isinstance(value, Tensor) and value.dtype in SIXTEEN_BITS:
            narrow.append(value)
            return value.float()
        return value

    converted = mapped(convert, batch)
    return converted if narrow else batch


def widen_for(model: nn.Module, weights: Mapping[str, Tensor]) -> bool:
    """Convert the whole model to float32 if it would round these weights, and return whether it has done so."""
    own = model.state_dict()
    in_float32 = (name for name, tensor in weights.items() if tensor.dtype == torch.float32 and name in own)
    if not any(own[name].dtype in SIXTEEN_BITS for name in in_float32):
        return False
    for tensor in chain(model.parameters(), model.buffers()):
        if tensor.dtype in SIXTEEN_BITS and not is_packed(tensor):
            _to_float32(tensor)
    return True


def _to_float32(tensor: Tensor) -> None:
    """Convert a tensor in place, so that tied weights stay tied."""
    tensor.data = tensor.data.float()
    tensor.grad = None


def _match_inputs(layer: nn.Module, inputs: tuple[Any, ...]) -> tuple[Any, ...]:
    """Give a frozen normalisation layer inputs of its own type. It refuses wider ones, even under autocast."""
    dtype = next(layer.parameters()).dtype
    return tuple(each.to(dtype) if isinstance(each, Tensor) and each.is_floating_point() else each for each in inputs)
