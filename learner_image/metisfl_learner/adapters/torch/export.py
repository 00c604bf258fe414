"""Writes a module in its usual format: a folder of Transformers or PEFT, or else a state dict."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import torch
from torch import nn

from metisfl_learner.pending_warnings import Warn

STATE_DICT_FILE = "model.pt"


def export_module(model: nn.Module, folder: Path, warn: Warn, *, merge: bool) -> None:
    """Merging changes `model`. Raises ValueError."""
    has_adapter = hasattr(model, "get_base_model") and hasattr(model, "peft_config")
    if merge and not (has_adapter and hasattr(model, "merge_and_unload")):
        raise ValueError("the model has no adapters of PEFT that can be merged; omit --merge")
    if merge:
        model = model.merge_and_unload(safe_merge=True)
    if not hasattr(model, "save_pretrained"):
        torch.save({name: tensor.cpu() for name, tensor in model.state_dict().items()}, folder / STATE_DICT_FILE)
        return
    model.save_pretrained(str(folder))
    if has_adapter and not merge:
        _check_adapter(model, folder, warn)


def _check_adapter(model: Any, folder: Path, warn: Warn) -> None:
    """Load the adapter as its users will. That gives another model if the federation's base is not the pretrained one,
    for example because of a new layer, or of trained layers that PEFT does not save."""
    base = model.get_base_model()
    name = getattr(base, "name_or_path", "")
    if not name:
        raise ValueError("the base model does not come from from_pretrained, so its adapter is useless: use --merge")
    try:
        pretrained = type(base).from_pretrained(name, config=base.config).to(base.dtype)
    except OSError as error:
        warn("AdapterNotChecked", f"the adapter was not compared with the trained model: {error}")
        return
    loaded = type(model).from_pretrained(pretrained, str(folder)).state_dict()
    for key, tensor in model.state_dict().items():
        # PEFT keeps the unused original of each layer in modules_to_save.
        if ".original_module." not in key and not _same(loaded.get(key), tensor):
            raise ValueError(
                f"tensor '{key}' is not in the adapter, and differs from that of {name}, so the adapter alone would "
                "give another model: use --merge"
            )


def _same(loaded: Any, trained: Any) -> bool:
    return loaded is not None and bool(torch.equal(loaded.cpu(), trained.to("cpu", loaded.dtype)))
