"""An optimiser's state, such as Adam's moments, from one task to the next."""

import io
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import numpy as np
import torch

from metisfl_learner.adapters.torch.batches import tensors_in
from metisfl_learner.adapters.torch.weight_copies import move_copies, offsets_of
from metisfl_learner.learner import LearnerContext, TaskCancelled
from metisfl_learner.state.array_stores import Flat
from metisfl_learner.state.optimizer_store import OptimizerStore

_FILE = "state.pt"
_ALIGNMENT = 64
_ZIP = b"PK\x03\x04"

_SCHEDULED = re.compile(r"((initial|max|min|swa)_)?lr|((base|max)_)?momentum|weight_decay")
"""The numbers in a parameter group that schedulers set. Each task has a new scheduler, which sets them again."""

type _Numbers = dict[str, float | torch.Tensor]
type _Saved = dict[str, Any]


class KeptOptimizerState:
    """An optimiser's state, kept in an `OptimizerStore`.

    It includes the numbers that the optimiser changes in its parameter groups, such as the step count of a
    schedule-free optimiser. The learning rate and other settings are those of the task.
    """

    def __init__(self, context: LearnerContext) -> None:
        self._warn = context.warn
        self._store = OptimizerStore[_Saved](context, "optimizer-state", write_state, read_state)
        self._initial_numbers: list[_Numbers] = []

    @contextmanager
    def continuing(self, optimizer: Any) -> Iterator[None]:
        """Give a new optimiser the state of the last one, and keep its state after the block for the next task."""
        self.restore(optimizer)
        try:
            yield
        except TaskCancelled:
            if self._store.needs_cancelled and (saved := self._saved(optimizer)):
                self._store.hold_cancelled(saved)
            raise
        self.keep(optimizer)

    def restore(self, optimizer: Any) -> None:
        """Give a new optimiser the state of the last one, if it is of the same kind for the same parameters."""
        self._initial_numbers = [_numbers_in(group) for group in optimizer.param_groups]
        stored, large = self._store.take()
        saved = large if stored is None else _decode(stored)
        if saved is None:
            return
        if saved["optimizer"] != _description(optimizer):
            self._warn("OptimizerChanged", "the optimizer or its parameters have changed: its state begins at zero")
            return
        # This does not copy tensors that are on their parameters' device.
        optimizer.load_state_dict({**optimizer.state_dict(), "state": saved["state"]})
        for group, numbers in zip(optimizer.param_groups, saved.get("groups", ()), strict=False):
            group.update(numbers)
        move_copies(optimizer, saved.get("offsets", {}))

    def keep(self, optimizer: Any) -> None:
        """Keep the optimiser's state for the next task. The optimiser must take no further step."""
        if (saved := self._saved(optimizer)) is None:
            return
        nbytes = bytes_in(saved["state"])
        if self._store.is_large(nbytes):
            self._store.hold(saved, nbytes)
        else:
            self._store.save(*_encode(saved))

    def _saved(self, optimizer: Any) -> _Saved | None:
        """Return what is kept of an optimiser, in its own tensors. Returns None if it has no state, or one that is not
        finite, which would spoil all later tasks."""
        state = optimizer.state_dict()["state"]
        if not state or not all(is_finite(value) for values in state.values() for value in values.values()):
            return None
        groups = [
            {name: value for name, value in _numbers_in(group).items() if value != initial.get(name)}
            for group, initial in zip(optimizer.param_groups, self._initial_numbers, strict=False)
        ]
        offsets = offsets_of(optimizer)
        return {"optimizer": _description(optimizer), "groups": groups, "offsets": offsets, "state": state}


def write_state(state: Any, folder: Path) -> None:
    """Write a large state. PyTorch fetches one tensor at a time from a GPU."""
    torch.save(state, folder / _FILE)


def read_state(folder: Path) -> Any:
    return torch.load(folder / _FILE, map_location="cpu", weights_only=True)


def bytes_in(state: Any) -> int:
    """Return the size of the tensors in a state, as if all were dense."""
    return sum(tensor.numel() * tensor.element_size() for tensor in tensors_in(state))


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


def _encode(saved: _Saved) -> Iterator[Flat]:
    """Yield the bytes of an optimiser's state and further details for storage, each part padded to the alignment.

    The parts are the size of a `torch.save` document, that document with placeholders for tensors, and the bytes of
    each tensor. Tensors stay outside the document, because saving and loading would each copy them twice.
    """
    state = saved["state"]
    outline = {index: _with_placeholders(values) for index, values in state.items()}
    file = io.BytesIO()
    torch.save({**saved, "state": outline}, file)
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


def is_finite(value: Any) -> bool:
    # A finite sum has only finite terms, and needs no temporary tensors. It may overflow, though.
    return not isinstance(value, torch.Tensor) or bool(value.sum().isfinite() or value.isfinite().all())
