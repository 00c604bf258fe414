"""Observes which tensors PyTorch's optimisers train. It does not import PyTorch for a learner without it."""

import sys
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from typing import Any
from weakref import WeakSet, WeakValueDictionary

from metisfl.text import listed


def trained_by(optimizer: Any) -> list[Any]:
    """Return the tensors of an optimiser that need a gradient; empty for any other object."""
    groups = getattr(optimizer, "param_groups", ())
    return [tensor for group in groups for tensor in group["params"] if tensor.requires_grad]


@contextmanager
def stepped_tensors(on_step: Callable[[], None] = lambda: None) -> Iterator[Mapping[int, Any]]:
    """Collect the tensors of the optimisers that take a step in this thread, by their ids. Each step calls `on_step`.

    The references are weak. A tensor that is discarded, such as an adversarial example, cannot affect later metrics.
    """
    tensors: WeakValueDictionary[int, Any] = WeakValueDictionary()
    seen_optimizers: WeakSet[Any] = WeakSet()
    thread_id = threading.get_ident()

    def note_step(optimizer: Any, *_: Any) -> None:
        on_step()
        if threading.get_ident() == thread_id and optimizer not in seen_optimizers:
            seen_optimizers.add(optimizer)
            tensors.update({id(tensor): tensor for tensor in trained_by(optimizer)})

    # If PyTorch has not been imported, there is no hook to register, and no tensors are collected.
    register = getattr(sys.modules.get("torch.optim.optimizer"), "register_optimizer_step_post_hook", None)
    with register(note_step) if register else nullcontext():
        yield tensors


def warn_of_unsent(tensors: Sequence[Any], warn: Callable[[str, str], object]) -> None:
    """Warn that the user's own loop trains these tensors outside the model. It may keep them on purpose."""
    if tensors:
        warn("TrainedOutsideModel", about_unsent(tensors))


def about_unsent(tensors: Sequence[Any]) -> str:
    """Describe tensors that are trained but are not part of the model. They have no names, so it lists their shapes."""
    shapes = listed((str(list(tensor.shape)) for tensor in tensors), 4)
    return (
        f"an optimiser trains tensors outside the model, with the shapes {shapes}. They are not sent, so each site "
        "has its own, and the saved model may not reach the reported metrics; add them to the model, for example "
        "with a torch.nn.ModuleDict"
    )
