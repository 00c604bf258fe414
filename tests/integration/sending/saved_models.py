"""Writes a model file for `spec.initialModel`."""

from pathlib import Path
from typing import Any

import torch
from safetensors.torch import save_file


def saved(file: Path, module: torch.nn.Module, **changes: Any) -> dict[str, Any]:
    """Write the module's state, without tensors that are None in `changes`; returns it as arrays."""
    state = {name: tensor.clone() for name, tensor in module.state_dict().items()} | changes
    save_file({name: tensor for name, tensor in state.items() if tensor is not None}, file)
    return {name: tensor.numpy() for name, tensor in state.items() if tensor is not None}
