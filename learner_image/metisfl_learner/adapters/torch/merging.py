"""Prepares a model with adapters of PEFT, such as LoRA, so that merging them into the base loses nothing."""

import copy
import warnings
from collections.abc import Mapping
from typing import Any

from torch import Tensor, nn

from metisfl_learner.adapters.torch.tensors import quantized


def is_wrapped(model: nn.Module) -> bool:
    """Return whether the model comes from `get_peft_model`."""
    return hasattr(model, "get_base_model") and hasattr(model, "peft_config")


def has_adapter(model: nn.Module) -> bool:
    """Return whether the model has an adapter of PEFT, including one from `add_adapter` or `load_adapter` of
    Transformers, which change a model without wrapping it."""
    return is_wrapped(model) or bool(getattr(model, "_hf_peft_config_loaded", False))


def can_merge(model: nn.Module) -> bool:
    """Return whether the model's adapter can be merged. Prompt tuning, for example, changes no weights."""
    return hasattr(model, "merge_and_unload") if is_wrapped(model) else has_adapter(model)


def in_float32(model: Any) -> Any:
    """Return a PeftModel that computes the same function with float32 weights on the CPU. `model` cannot be used
    afterwards.

    A short training changes a weight by less than the distance between two numbers of bfloat16 or of a quantisation.
    Raises ValueError.
    """
    if not is_wrapped(model):
        adapter, config = _only_adapter(model.active_adapters(), model.peft_config)
        state = {f"base_model.model.{name}": tensor for name, tensor in _plain_parameters(model).items()}
        model._hf_peft_config_loaded = False  # Otherwise, save_pretrained would write only the adapter.
        del model.peft_config
        model = _wrapped(model, adapter, config, state)

    if quantized.is_quantized(model):
        # PEFT's layers for quantised weights quantise the merged ones again.
        adapter, config = _only_adapter(model.active_adapters, model.peft_config)
        state = _plain_parameters(model)
        base = model.unload()
        if not hasattr(base, "dequantize"):
            raise ValueError("adapters cannot be merged into these quantised weights; omit --merge")
        model = _wrapped(base.dequantize(), adapter, config, state)
    return model.cpu().float()


def _only_adapter(active: list[str], configs: Mapping[str, Any]) -> tuple[str, Any]:
    """Return the name and the configuration of the active adapter. Raises ValueError unless there is exactly one."""
    if len(active) != 1:
        raise ValueError(f"this model can only be merged with one active adapter, and it has {len(active)}")
    return active[0], configs[active[0]]


def _plain_parameters(model: nn.Module) -> dict[str, Tensor]:
    """Return the parameters that are not quantised, detached and by name."""
    return {name: p.detach() for name, p in model.named_parameters() if not quantized.is_packed(p)}


def _wrapped(base: nn.Module, adapter: str, config: Any, state: Mapping[str, Tensor]) -> Any:
    """Return `base` with a new adapter that has the values in `state`."""
    from peft import PeftModel

    config = copy.deepcopy(config)
    if hasattr(config, "init_lora_weights"):
        config.init_lora_weights = True  # others, such as PiSSA, would change the base a second time
    with warnings.catch_warnings(action="ignore"):  # PEFT would warn that the base has had an adapter before.
        model = PeftModel(base, config, adapter)
    for name, parameter in model.named_parameters():
        if name in state:
            parameter.data = state[name]  # copying would round them to the dtype of the base
        elif f".{adapter}." in f"{name}.":
            raise ValueError(f"'{name}' has no trained value, so the adapter cannot be merged; omit --merge")
    return model
