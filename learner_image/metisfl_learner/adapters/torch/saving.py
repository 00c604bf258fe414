"""Observes which memory `torch.save` writes, through PyTorch's hook for naming the device of a storage."""

import weakref
from collections.abc import Callable
from functools import cache
from typing import Any

import torch

_PRIORITY = -97
"""The hook must come before those of PyTorch, which begin at 10, and no other hook may have the same number."""

_observers: list[weakref.WeakMethod[Callable[[int], None]]] = []


def observe_saving(method: Callable[[int], None]) -> None:
    """Call `method` with the address of each storage that `torch.save` writes, as long as its object exists."""
    _register()
    _observers.append(weakref.WeakMethod(method))


@cache
def _register() -> None:
    """Register one hook for all observers, because PyTorch cannot remove a hook. Its results of None leave the work to
    PyTorch."""
    torch.serialization.register_package(_PRIORITY, _notify, lambda _storage, _location: None)


def _notify(storage: Any) -> None:
    for reference in _observers:
        if (method := reference()) is not None:
            method(storage.data_ptr())
