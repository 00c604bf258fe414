"""Writes to a module's buffers. One that `expand()` has made cannot be written as a whole."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import torch
from torch import Tensor, nn


def is_expanded(tensor: Tensor) -> bool:
    """Whether all elements along an axis are in the same memory."""
    if tensor.layout is not torch.strided or nn.parameter.is_lazy(tensor):
        return False
    return any(size > 1 and not step for size, step in zip(tensor.shape, tensor.stride(), strict=True))


def unexpanded(tensor: Tensor, like: Tensor | None = None) -> Tensor:
    """A view of the first element along each axis that is expanded in `like`, by default in the tensor itself."""
    like = tensor if like is None else like
    return tensor[tuple(slice(None if step else 1) for step in like.stride())] if is_expanded(like) else tensor


@contextmanager
def restored_buffers(module: nn.Module) -> Iterator[None]:
    """Afterwards, the buffers have their present values again."""
    before = [(buffer, buffer.clone()) for buffer in map(unexpanded, module.buffers())]
    yield
    for buffer, value in before:
        buffer.copy_(value)
