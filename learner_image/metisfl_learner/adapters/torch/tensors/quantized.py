"""Handles weights that bitsandbytes has quantised to 4 or 8 bits, as in QLoRA.

Their quantisation *scales* are in a module's state dict, but are neither parameters nor buffers. `load_state_dict`
ignores those of 4-bit weights, and fails for those of 8-bit weights after the first forward pass.
"""

import sys
from collections import defaultdict
from collections.abc import Iterable, Mapping
from typing import Any

import torch
from torch import Tensor, nn

from metisfl_learner.adapters.torch.tensors.parameter_names import parameters_in_state


def is_packed(parameter: object) -> bool:
    """Return whether bitsandbytes has quantised this parameter, to 4 bits (`quant_state`) or 8 bits (`SCB`)."""
    return hasattr(parameter, "quant_state") or hasattr(parameter, "SCB")


def is_quantized(model: nn.Module) -> bool:
    """Return whether a model is quantised, by bitsandbytes or by another method of Transformers."""
    return getattr(model, "hf_quantizer", None) is not None or any(map(is_packed, model.parameters()))


def keep_format(model: nn.Module) -> None:
    """Keep 4-bit layers from repacking their weights, as they do on processors with AVX-512 when they are first
    evaluated. That rounds their scales, and the next `state_dict()` does not restore their order."""
    for layer in model.modules():
        if hasattr(layer, "support_avx512bf16_for_cpu"):
            layer.support_avx512bf16_for_cpu = False


def scale_names(model: nn.Module, names: Iterable[str]) -> list[str]:
    """Return those of `names` that are scales, or other descriptions of a quantised weight."""
    if "bitsandbytes" not in sys.modules:  # This saves unquantised models a pass over their parameters in each task.
        return []
    parameters = parameters_in_state(model)
    packed = {name for name, parameter in parameters.items() if is_packed(parameter)}
    registered = {*parameters, *(name for name, _ in model.named_buffers(remove_duplicate=False))}
    return [name for name in names if name not in registered and weight_of(name) in packed]


def load_scales(model: nn.Module, scales: Mapping[str, Tensor]) -> None:
    """Load the scales of quantised weights. Raises ValueError if the model does not have these values afterwards."""
    by_weight: dict[str, dict[str, Tensor]] = defaultdict(dict)
    for name, tensor in scales.items():
        by_weight[weight_of(name)][name] = tensor
    for weight, tensors in by_weight.items():
        layer_name = weight.rpartition(".")[0]
        layer = model.get_submodule(layer_name)
        prefix = f"{layer_name}." if layer_name else ""
        _load_into(layer, {name.removeprefix(prefix): tensor for name, tensor in tensors.items()})
        state = layer.state_dict(prefix=prefix)
        for name, tensor in tensors.items():
            if name not in state or not torch.equal(state[name].cpu(), tensor):
                raise ValueError(
                    f"'{name}' of the quantised base cannot be replaced by the federation's; load the same base model "
                    "with the same quantisation at every site"
                )


def _load_into(layer: Any, tensors: Mapping[str, Tensor]) -> None:
    """Replace the scales of one 4-bit or 8-bit layer. `tensors` has them by their names within the layer."""
    layer_state = layer.state_dict()
    if getattr(layer.weight, "quant_state", None) is not None:
        parts = {
            name: tensors.get(name, tensor).clone()
            for name, tensor in layer_state.items()
            if name.startswith("weight.")
        }
        layer.weight.quant_state = layer.quant_state = layer.weight.quant_state.from_dict(parts, layer.weight.device)
    elif "SCB" in tensors:
        layer_state["SCB"].copy_(tensors["SCB"])


def weight_of(name: str) -> str:
    """Return the weight that a scale belongs to: "layer.weight" for "layer.weight.absmax" and for "layer.SCB"."""
    # With a leading dot, a tensor of the root module needs no special case.
    path = f".{name}"
    separator = ".weight." if ".weight." in path else "."
    layer = path.rpartition(separator)[0]
    return f"{layer}.weight".removeprefix(".")
