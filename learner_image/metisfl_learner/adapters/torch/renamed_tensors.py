"""Loads weights that were trained with another release of Transformers, which renames tensors now and then.

Each release converts only the names of checkpoints, which never change, and not those of an earlier release. A project
of `metisfl new --pretrained` therefore records how its tensors become a checkpoint's, in the attribute
`checkpoint_names` of its network.
"""

import copy
import sys
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import torch
from torch import Tensor, nn

from metisfl.exits import DataError


def with_current_names(weights: Mapping[str, Tensor], model: nn.Module) -> dict[str, Tensor]:
    """Return the weights as the networks of Transformers within `model` name them today.

    The library converts them, as it does those of a checkpoint. Raises DataError if it cannot.
    """
    converted = dict(weights)
    transformers = sys.modules.get("transformers")
    if transformers is None:
        return converted
    outer: list[str] = []
    for path, network in model.named_modules():
        prefix = f"{path}." if path else ""
        if not isinstance(network, transformers.PreTrainedModel) or prefix.startswith(tuple(outer)):
            continue
        outer.append(prefix)
        own = {name.removeprefix(prefix): converted.pop(name) for name in weights if name.startswith(prefix)}
        if own and own.keys() != network.state_dict().keys():
            own = _as_checkpoint(own, getattr(network, "checkpoint_names", {}))
            loaded, loading = type(network).from_pretrained(
                None, config=copy.deepcopy(network.config), state_dict=own, output_loading_info=True
            )
            if unknown := [*loading["missing_keys"], *loading["unexpected_keys"]]:
                raise DataError(_needs_release(prefix + min(unknown), network, transformers.__version__))
            own = loaded.state_dict()
        converted |= {prefix + name: tensor for name, tensor in own.items()}
    return converted


def checkpoint_names(network: Any) -> dict[str, list[str]]:
    """Return the names that only a checkpoint of this network of Transformers has. Each maps to the network's tensors
    that it consists of: one that is renamed, or several that are joined along the first axis.

    `save_pretrained` shows this. Tensors that it changes in another way are left out.
    """
    from safetensors.torch import load_file

    # A loaded network is saved with the names of the file that it came from, which may be converted already.
    with torch.device("meta"):
        empty = type(network)(copy.deepcopy(network.config))
    state = empty.state_dict()
    names = list(state)
    # The whole part of a value says which tensor it is from, and the fraction shows whether it has moved.
    marked = {name: index + torch.rand(state[name].shape) / 2 for index, name in enumerate(names)}
    found = {}
    with tempfile.TemporaryDirectory() as folder:
        empty.save_pretrained(folder, state_dict=dict(marked))
        for file in Path(folder).glob("*.safetensors"):
            for name, saved in load_file(file).items():
                parts = [names[index] for index in saved.int().unique_consecutive().tolist()]
                if parts not in ([], [name]) and _is_joined(saved, [marked[part] for part in parts]):
                    found[name] = parts
    return dict(sorted(found.items()))


def _is_joined(whole: Tensor, parts: Sequence[Tensor]) -> bool:
    """Return whether `whole` is the only part, or the parts joined along the first axis."""
    fits = sum(map(torch.numel, parts)) == whole.numel() and all(part.shape[1:] == whole.shape[1:] for part in parts)
    return fits and torch.equal(whole, _joined(parts))


def _as_checkpoint(weights: Mapping[str, Tensor], names: Mapping[str, Sequence[str]]) -> dict[str, Tensor]:
    """Return the weights as a checkpoint has them. `names` is what `checkpoint_names` has returned in training."""
    present = {name: parts for name, parts in names.items() if weights.keys() >= set(parts)}
    replaced = {part for parts in present.values() for part in parts}
    unchanged = {name: tensor for name, tensor in weights.items() if name not in replaced}
    return unchanged | {name: _joined([weights[part] for part in parts]) for name, parts in present.items()}


def _joined(parts: Sequence[Tensor]) -> Tensor:
    return parts[0] if len(parts) == 1 else torch.cat(list(parts))


def _needs_release(tensor: str, network: nn.Module, installed: str) -> str:
    problem = f"the trained model and the network of Transformers {installed} differ in the tensor '{tensor}'"
    stated = getattr(network.config, "transformers_version", None)
    if stated and stated != installed:
        return f"{problem}. The network was made for release {stated}; run `pip install transformers=={stated}`"
    return f"{problem}. Build the same network as in training, with the release of Transformers that the sites had"
