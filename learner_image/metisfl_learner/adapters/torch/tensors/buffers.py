"""Helps to write to a module's buffers, including those made by `expand()`, which cannot be written as a whole."""

from collections.abc import Iterator
from contextlib import contextmanager

import torch
from torch import Tensor, nn


def is_expanded(tensor: Tensor) -> bool:
    """Return whether all elements along an axis are in the same memory."""
    if tensor.layout is not torch.strided or nn.parameter.is_lazy(tensor):
        return False
    return any(size > 1 and stride == 0 for size, stride in zip(tensor.shape, tensor.stride(), strict=True))


def unexpanded(tensor: Tensor, like: Tensor | None = None) -> Tensor:
    """Return a view of the tensor that keeps only the first element along each expanded axis.

    If `like` is given, its expanded axes are used instead of the tensor's own.
    """
    like = tensor if like is None else like
    if not is_expanded(like):
        return tensor
    index = []
    for stride in like.stride():
        index.append(slice(None) if stride else slice(1))
    return tensor[tuple(index)]


@contextmanager
def restored_buffers(module: nn.Module) -> Iterator[None]:
    """Restore the present values of the module's buffers afterwards.

    That includes a statistic that the block replaces, as in `self.mean = 0.9 * self.mean + …`. A replaced cache stays,
    because other attributes may describe it. A buffer counts as a cache if it is not persistent, or changes its shape.
    """
    before = [(buffer, buffer.clone()) for buffer in map(unexpanded, module.buffers())]
    persistent = [
        (layer, name, buffer)
        for layer in module.modules()
        for name, buffer in layer._buffers.items()
        if buffer is not None and name not in layer._non_persistent_buffers_set
    ]
    yield
    for layer, name, buffer in persistent:
        current = getattr(layer, name, None)
        if current is not buffer and isinstance(current, Tensor) and current.shape == buffer.shape:
            layer._buffers[name] = buffer
    for buffer, value in before:
        buffer.copy_(value)
