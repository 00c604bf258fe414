"""Shows whether tensors have changed, without a copy of them."""

from collections.abc import Mapping

import torch
from torch import Tensor

from metisfl.wire.frames import section_checksum
from metisfl_learner.adapters.torch.tensors.quantized import is_packed
from metisfl_learner.adapters.torch.tensors.shards import local


def checksums(tensors: Mapping[str, Tensor]) -> dict[str, int]:
    """Return a checksum of each tensor. It covers all values, because training may change only a few, such as the
    embeddings of new tokens.

    For a sharded tensor, only this rank's part counts. Quantised weights are left out: they cannot be trained, and
    their library may rearrange them.
    """
    parts = {name: local(tensor) for name, tensor in tensors.items()}
    return {name: _checksum(tensor) for name, tensor in parts.items() if _has_plain_values(tensor)}


def changed(before: Mapping[str, int], after: Mapping[str, int]) -> list[str]:
    """Return the names that have a checksum in both mappings, and whose checksums differ."""
    return [name for name, checksum in after.items() if before.get(name, checksum) != checksum]


def _has_plain_values(tensor: Tensor) -> bool:
    """Return whether the tensor is dense and has its values in its own memory, so that they can be hashed."""
    special = tensor.is_meta or is_packed(tensor) or hasattr(tensor, "__tensor_flatten__")
    return tensor.layout is torch.strided and not special


def _checksum(tensor: Tensor) -> int:
    return section_checksum(tensor.detach().cpu().contiguous().reshape(-1).view(torch.uint8).numpy().data)
