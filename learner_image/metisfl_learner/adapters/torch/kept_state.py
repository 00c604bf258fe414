"""An optimiser's state, such as Adam's moments, from one task to the next."""

import io
import re
from collections.abc import Iterator
from typing import Any

import numpy as np
import torch

from metisfl_learner.adapters.torch.weight_copies import move_copies, offsets_of
from metisfl_learner.learner import LearnerContext
from metisfl_learner.state.array_stores import Flat
from metisfl_learner.state.checkpoints import Checkpoints

_ALIGNMENT = 64
_ZIP = b"PK\x03\x04"

_SCHEDULED = re.compile(r"((initial|max|min|swa)_)?lr|((base|max)_)?momentum|weight_decay")
"""The numbers in a parameter group that schedulers set. Each task has a new scheduler, which sets them again."""

type _Numbers = dict[str, float | torch.Tensor]


class KeptOptimizerState:
    """An optimiser's state, kept in the learner's state directory, or in memory without one.

    It includes the numbers that the optimiser changes in its parameter groups, such as the step count of a
    schedule-free optimiser. The learning rate and other settings are those of the task.
    """

    def __init__(self, context: LearnerContext) -> None:
        self._warn = context.warn
        self._store = Checkpoints(context, "optimizer-state")
        self._initial_numbers: list[_Numbers] = []

    def restore(self, optimizer: Any) -> None:
        """Give a new optimiser the state of the last one, if it is of the same kind for the same parameters."""
        self._initial_numbers = [_numbers_in(group) for group in optimizer.param_groups]
        stored = self._store.load(None)
        if stored is None:
            return
        saved = _decode(stored)
        if saved["optimizer"] != _description(optimizer):
            self._warn("OptimizerChanged", "the optimizer or its parameters have changed: its state begins at zero")
            return
        optimizer.load_state_dict({**optimizer.state_dict(), "state": saved["state"]})
        for group, numbers in zip(optimizer.param_groups, saved.get("groups", ()), strict=False):
            group.update(numbers)
        move_copies(optimizer, saved.get("offsets", {}))

    def keep(self, optimizer: Any) -> None:
        """Save the optimiser's state for the next task, unless it is not finite, which would spoil all later tasks."""
        state = optimizer.state_dict()["state"]
        if not state or not all(_finite(value) for values in state.values() for value in values.values()):
            return
        groups = [
            {name: value for name, value in _numbers_in(group).items() if value != initial.get(name)}
            for group, initial in zip(optimizer.param_groups, self._initial_numbers, strict=False)
        ]
        details = {"optimizer": _description(optimizer), "groups": groups, "offsets": offsets_of(optimizer)}
        self._store.save(*_encode(details, state))


def _numbers_in(group: dict[str, Any]) -> _Numbers:
    """Return copies of the single numbers in a parameter group, without those that a scheduler may set."""
    numbers: _Numbers = {}
    for name, value in group.items():
        if _SCHEDULED.fullmatch(name):
            continue
        if isinstance(value, torch.Tensor) and value.numel() == 1:
            numbers[name] = value.detach().clone()
        elif isinstance(value, np.number):
            numbers[name] = value.item()
        elif type(value) in (int, float):
            numbers[name] = value
    return numbers


def _encode(details: dict[str, Any], state: dict[Any, dict[str, Any]]) -> Iterator[Flat]:
    """Yield the bytes of an optimiser's state and further details for storage, each part padded to the alignment.

    The parts are the size of a `torch.save` document, that document with placeholders for tensors, and the bytes of
    each tensor. Tensors stay outside the document, because saving and loading would each copy them twice.
    """
    outline = {index: _with_placeholders(values) for index, values in state.items()}
    file = io.BytesIO()
    torch.save({**details, "state": outline}, file)
    document = np.frombuffer(file.getbuffer(), np.uint8)
    tensors = [value for values in state.values() for value in values.values() if _is_stored_separately(value)]
    contents = [tensor.detach().cpu().reshape(-1).view(torch.uint8).numpy() for tensor in tensors]
    for part in (np.array([document.size], ">u8").view(np.uint8), document, *contents):
        yield part
        yield np.zeros(_padding(part.size), np.uint8)


def _with_placeholders(values: dict[str, Any]) -> dict[str, Any]:
    """Replace each tensor that is stored separately by a meta tensor, which has only its shape and dtype."""
    outline = {}
    for name, value in values.items():
        outline[name] = value.to("meta") if _is_stored_separately(value) else value
    return outline


def _padding(size: int) -> int:
    """Return the number of bytes from `size` to the next aligned position."""
    return -size % _ALIGNMENT


def _decode(stored: Flat) -> Any:
    """Decode what `_encode` has produced. The tensors in the result share the memory of `stored`."""
    if stored[: len(_ZIP)].tobytes() == _ZIP:
        return _load(stored)  # Earlier releases stored only a document, with the tensors in it.

    # The first aligned block has the document's size, as 8 bytes. The document follows.
    document_size = int.from_bytes(stored[:8].tobytes(), "big")
    end = _ALIGNMENT + document_size
    saved = _load(stored[_ALIGNMENT:end])

    # Replace each placeholder by the next tensor's bytes.
    for values in saved["state"].values():
        for name, value in values.items():
            if isinstance(value, torch.Tensor) and value.is_meta:
                start = end + _padding(end)
                end = start + value.nbytes
                values[name] = torch.from_numpy(stored[start:end]).view(value.dtype).view(value.shape)
    return saved


def _load(document: Flat) -> Any:
    # The state may have been saved on a GPU that is not there now. The optimiser moves it to its parameters.
    return torch.load(io.BytesIO(document.tobytes()), map_location="cpu", weights_only=True)


def _is_stored_separately(value: Any) -> bool:
    """Return whether `value` is an ordinary contiguous tensor with several elements."""
    return type(value) is torch.Tensor and value.layout is torch.strided and value.is_contiguous() and value.numel() > 1


def _description(optimizer: Any) -> list[Any]:
    """Return the optimiser's class name and its parameters' shapes, which a saved state must match."""
    shapes = [list(parameter.shape) for group in optimizer.param_groups for parameter in group["params"]]
    return [type(optimizer).__name__, shapes]


def _finite(value: Any) -> bool:
    # A finite sum has only finite terms, and needs no temporary tensors. It may overflow, though.
    return not isinstance(value, torch.Tensor) or bool(value.sum().isfinite() or value.isfinite().all())
