"""Prepares a pretrained image classifier for `metisfl new --pretrained`."""

from __future__ import annotations

import json
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import safetensors.torch
import torch
import transformers
from torch import nn

_IMAGENET = {"image_mean": [0.485, 0.456, 0.406], "image_std": [0.229, 0.224, 0.225]}
_NOT_ARCHITECTURE = ("architectures", "dtype", "id2label", "label2id", "torch_dtype", "transformers_version")


@dataclass(frozen=True)
class Pretrained:
    """A network with a new head, and what a learner needs to build it without downloading anything."""

    config: dict[str, Any]
    size: int
    """The height and width in pixels of the images on which it was pretrained."""
    mean: list[float]
    std: list[float]
    learning_rate: float
    head: list[str]
    """The beginnings of the names of the new parameters."""
    last_block: list[str]
    """The beginnings of the names of the parameters in the last pretrained block, and after it."""
    weights: bytes
    """A safetensors file, whose names begin with "network."."""


def load_pretrained(source: str, classes: int) -> Pretrained:
    """Load a network from a name on Hugging Face or from a folder. Raises OSError and ValueError."""
    if "model_type" not in _settings(source, "config.json"):
        raise ValueError("it has no config.json for Transformers; networks in the format of timm are not supported")
    transformers.logging.set_verbosity_error()  # It would warn that the head is new.
    model, loading = transformers.AutoModelForImageClassification.from_pretrained(
        source, num_labels=classes, ignore_mismatched_sizes=True, output_loading_info=True, trust_remote_code=False
    )
    model.float()
    if getattr(model.config, "num_channels", 3) != 3:
        raise ValueError("it does not take colour images")
    head = [
        f"{name}." for name, layer in model.named_children() if layer is not model.base_model and _has_weights(layer)
    ]
    parameters = dict(model.named_parameters())
    if missing := [name for name in loading["missing_keys"] if name in parameters and not name.startswith(tuple(head))]:
        raise ValueError(f"it has no weights for {min(missing)}")

    # A head of zeros has no earlier classes, and its first gradients do not disturb the pretrained layers.
    *_, output = (layer for layer in model.modules() if isinstance(layer, nn.Linear))
    for parameter in output.parameters():
        nn.init.zeros_(parameter)

    config = json.loads(model.config.to_json_string())
    processor = _IMAGENET | _settings(source, "preprocessor_config.json")
    is_normalised = processor.get("do_normalize", True)
    tensors = {
        f"network.{name}": tensor.clone(memory_format=torch.contiguous_format)
        for name, tensor in model.state_dict().items()
    }
    return Pretrained(
        config={name: value for name, value in config.items() if name not in _NOT_ARCHITECTURE and name[0] != "_"},
        size=_image_size(processor, config),
        mean=processor["image_mean"] if is_normalised else [0.0] * 3,
        std=processor["image_std"] if is_normalised else [1.0] * 3,
        # The pooled features of a network without LayerNorm are small, so its head needs larger steps.
        learning_rate=0.001 if any(isinstance(layer, nn.LayerNorm) for layer in model.modules()) else 0.005,
        head=head,
        last_block=[name for name in _from_last_block(model) if not name.startswith(tuple(head))],
        weights=safetensors.torch.save(tensors),
    )


def _settings(source: str, name: str) -> dict[str, Any]:
    """Return a network's JSON file. A folder may lack it, as one that `save_pretrained` of a model has written."""
    if Path(source).is_dir() and not Path(source, name).exists():
        return {}
    return json.loads(Path(transformers.utils.cached_file(source, name)).read_bytes())


def _image_size(processor: dict[str, Any], config: dict[str, Any]) -> int:
    crop = processor.get("crop_size") if processor.get("do_center_crop", True) else None
    size = crop or processor.get("size") or config.get("image_size") or 224
    return min(filter(None, size.values())) if isinstance(size, dict) else size


def _has_weights(layer: nn.Module) -> bool:
    return next(layer.parameters(), None) is not None


def _from_last_block(model: nn.Module) -> list[str]:
    """Return the names of the last of several equal blocks and of the layers after it, each with a final dot."""
    names: list[str] = []
    stack = ""
    for path, layer in model.named_modules():
        children = dict(layer.named_children())
        is_stack = isinstance(layer, nn.ModuleList | nn.Sequential) and len(set(map(type, children.values()))) == 1
        if is_stack and _has_weights(layer):
            stack = f"{path}."
            names = [f"{stack}{list(children)[-1]}."]
        elif names and not path.startswith((stack, *names)) and _has_weights(layer):
            names.append(f"{path}.")
    return names
