"""Prepares a pretrained image classifier for `metisfl new --pretrained`.

Transformers loads the network and its image processor. What a project needs to know is then observed on these objects,
so nothing here depends on the family of the network.
"""

import copy
import json
from collections.abc import Callable, Collection
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import safetensors.torch
import torch
import transformers
from torch import nn

from metisfl_learner.adapters.torch.renamed_tensors import checkpoint_names
from metisfl_learner.adapters.transformers.pixels import Pixels, assumed_pixels, pixels_of

_NOT_ARCHITECTURE = ("architectures", "dtype", "id2label", "label2id", "num_labels", "torch_dtype")
_PROCESSOR_FILES = ("preprocessor_config.json", "processor_config.json")
_INSTEAD_OF_TIMM = {
    "resnet18": "microsoft/resnet-18",
    "resnet50": "microsoft/resnet-50",
    "vit_base_patch16_224": "google/vit-base-patch16-224",
    "vit_small_patch14_dinov2": "facebook/dinov2-small",
}
"""Networks for Transformers that have the same architecture as common ones of timm."""


@dataclass(frozen=True)
class Pretrained:
    """A network with a new head, and what a learner needs to build it without downloading anything."""

    model: Any
    config: dict[str, Any]
    pixels: Pixels
    output_layers: list[str]
    """The names of the linear layers that give the library's logits. Their input is the features."""
    last_block: list[str]
    """The beginnings of the names of the parameters in the last pretrained block, and from there to the features."""
    checkpoint_names: dict[str, list[str]]
    """The tensors that a checkpoint names differently, with the network's names for their parts."""

    @property
    def width(self) -> int:
        """The number of features."""
        return int(self.model.get_submodule(self.output_layers[0]).in_features)

    @property
    def tensors(self) -> dict[str, torch.Tensor]:
        """The state of the project's `Network`. A head of zeros has no earlier classes."""
        classes = self.model.config.num_labels
        head = {"head.weight": torch.zeros(classes, self.width), "head.bias": torch.zeros(classes)}
        return {f"network.{name}": tensor for name, tensor in self.model.state_dict().items()} | head

    def weights(self) -> bytes:
        """Return the tensors as a safetensors file."""
        tensors = {name: each.clone(memory_format=torch.contiguous_format) for name, each in self.tensors.items()}
        return safetensors.torch.save(tensors)

    def count(self, *beginnings: str) -> int:
        """Return the number of weights in the parameters whose names begin like this."""
        return sum(each.numel() for name, each in self.model.named_parameters() if name.startswith(beginnings))

    @torch.no_grad()
    def confirm(self, build: Callable[[int], Any], size: int) -> None:
        """Raise ValueError unless the project's network computes the same as the loaded one, on images of this size."""
        rebuilt = build(self.model.config.num_labels).eval()
        rebuilt.load_state_dict(self.tensors)
        # The output layers are zero, and would hide any difference.
        weight = torch.randn_like(rebuilt.head.weight)
        weights = {f"{layer}.weight": weight for layer in self.output_layers}
        images = torch.randn(2, 3, size, size)
        expected = torch.func.functional_call(self.model, weights, (), {"pixel_values": images}).logits
        found = rebuilt.network(pixel_values=images).logits @ weight.T
        if not (found - expected).abs().max() <= 1e-3 * expected.abs().max():
            raise ValueError("its configuration does not build the same network again")


def load_pretrained(source: str, classes: int) -> Pretrained:
    """Load a network from a name on Hugging Face or from a folder. Raises OSError and ValueError, and whatever the
    network raises for a batch of images."""
    stated = transformers.PretrainedConfig.get_config_dict(source)[0]
    if "pretrained_cfg" in stated or stated.get("model_type") == "timm_wrapper":
        raise ValueError(_timm_refusal(stated.get("architecture", "")))
    if "model_type" not in stated:
        raise ValueError("it has no config.json for Transformers")
    transformers.logging.set_verbosity_error()  # It would warn that the head is new.
    model, loading = transformers.AutoModelForImageClassification.from_pretrained(
        source, num_labels=classes, ignore_mismatched_sizes=True, output_loading_info=True, trust_remote_code=False
    )
    model.float().eval()
    if getattr(model.config, "num_channels", 3) != 3:
        raise ValueError("it does not take colour images")
    if Path(source).is_dir() and not any(Path(source, name).exists() for name in _PROCESSOR_FILES):
        pixels = assumed_pixels(model.config)
    else:
        pixels = pixels_of(transformers.AutoImageProcessor.from_pretrained(source, trust_remote_code=False))

    used = used_parameters(model, model(pixel_values=torch.randn(1, 3, pixels.size, pixels.size)).logits)
    outputs = _output_parameters(model)
    mismatched = (entry if isinstance(entry, str) else entry[0] for entry in loading["mismatched_keys"])
    new = used & {*loading["missing_keys"], *mismatched, *outputs}
    last_block, later_layers = last_layers(model, pretrained=used - new, used=used)
    if lacking := [name for name in new - outputs if not name.startswith(tuple(later_layers))]:
        raise ValueError(f"it has no weights for {min(lacking)}")

    for name in outputs:
        nn.init.zeros_(model.get_parameter(name))
    transformers.logging.disable_progress_bar()  # checkpoint_names would show one for a temporary file.
    return Pretrained(
        model=model,
        config=architecture_of(model),
        pixels=pixels,
        output_layers=sorted({name.rpartition(".")[0] for name in used & outputs}),
        last_block=[layer for layer in (*last_block, *later_layers) if not _has_any(layer, outputs)],
        checkpoint_names=checkpoint_names(model),
    )


def architecture_of(model: Any) -> dict[str, Any]:
    """Return the arguments of a model's configuration, without its classes."""
    config = json.loads(model.config.to_json_string())
    return {name: value for name, value in config.items() if name not in _NOT_ARCHITECTURE and name[0] != "_"}


def _timm_refusal(architecture: str) -> str:
    reason = "networks in the format of timm are not supported, because every site would need timm and torchvision"
    if architecture in _INSTEAD_OF_TIMM:
        return f"{reason}. For the same architecture, use --pretrained {_INSTEAD_OF_TIMM[architecture]}"
    return reason


def used_parameters(model: nn.Module, outputs: torch.Tensor) -> set[str]:
    """Return the names of the parameters on which `outputs` depend. A checkpoint need not have the others."""
    parameters = {name: parameter for name, parameter in model.named_parameters() if parameter.requires_grad}
    gradients = torch.autograd.grad(outputs.sum(), list(parameters.values()), allow_unused=True)
    return {name for name, gradient in zip(parameters, gradients, strict=True) if gradient is not None}


def _output_parameters(model: Any) -> set[str]:
    """Return the names of the parameters whose shapes depend on the number of classes. They are new even if the
    checkpoint has as many classes."""
    config = copy.deepcopy(model.config)
    config.num_labels += 1
    with torch.device("meta"):
        other = dict(type(model)(config).named_parameters())
    return {name for name, parameter in model.named_parameters() if parameter.shape != other[name].shape}


def last_layers(model: nn.Module, *, pretrained: set[str], used: set[str]) -> tuple[list[str], list[str]]:
    """Return the name of the last of several equal pretrained blocks, if any, and those of the layers after it.
    Each name has a final dot."""
    block: list[str] = []
    later: list[str] = []
    stack = ""
    for path, layer in model.named_modules():
        children = dict(layer.named_children())
        is_stack = isinstance(layer, nn.ModuleList | nn.Sequential) and len(set(map(type, children.values()))) == 1
        if is_stack and _has_any(f"{path}.", pretrained):
            stack = f"{path}."
            block = [f"{stack}{list(children)[-1]}."]
            later = []
        elif block and not path.startswith((stack, *later)) and _has_any(f"{path}.", used):
            later.append(f"{path}.")
    return block, later


def _has_any(layer: str, parameters: Collection[str]) -> bool:
    return any(name.startswith(layer) for name in parameters)
