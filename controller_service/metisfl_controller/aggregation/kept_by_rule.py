"""The state and the named models of a user's rule: their stored forms, and the read-only views that its code gets."""

import io
from collections.abc import Callable, Collection, Iterator, Mapping
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np

from metisfl.archive.rule_state import RULE_PREFIX
from metisfl.extensions import Weights
from metisfl.wire.layout import Buffer
from metisfl.wire.tensor_files import mapped
from metisfl_controller.aggregation.changes import Array, TensorRange, read_only


class _Lazy[T](Mapping[str, T]):
    """A read-only mapping that reads a value only when it is accessed."""

    def __init__(self, names: Collection[str], read: Callable[[str], T]) -> None:
        self._names = names
        self._read = read

    def __getitem__(self, name: str) -> T:
        if name not in self._names:
            raise KeyError(name)
        return self._read(name)

    def __contains__(self, name: object) -> bool:
        return name in self._names

    def __iter__(self) -> Iterator[str]:
        return iter(self._names)

    def __len__(self) -> int:
        return len(self._names)


def serialise_state(state: Mapping[str, Any]) -> dict[str, Buffer]:
    """Return a rule's state as the bytes of .npy files, which keep shapes and dtypes."""
    stored = {}
    for name, value in state.items():
        file = io.BytesIO()
        np.save(file, value, allow_pickle=False)
        stored[RULE_PREFIX + name] = np.frombuffer(file.getbuffer(), np.uint8)
    return dict(sorted(stored.items()))


def state_copy(stored: Mapping[str, Buffer]) -> dict[str, Any]:
    """Return the state that `serialise_state` has stored, as new arrays."""
    return {name.removeprefix(RULE_PREFIX): _array(data) for name, data in stored.items()}


def state_view(stored: Mapping[str, Buffer]) -> Mapping[str, Array]:
    """Return a read-only view of a stored state. It is empty for the state of a built-in rule."""
    own = {name.removeprefix(RULE_PREFIX): data for name, data in stored.items() if name.startswith(RULE_PREFIX)}
    return _Lazy(own, cache(lambda name: read_only(_array(own[name]))))


def stored_tensors(file: Path) -> dict[str, Array]:
    """Return all tensors of a named model as views of its file. Raises OSError and ValueError."""
    with file.open("rb") as opened:
        return mapped(opened)


def weights_view(tensors: Mapping[str, Array], ranges: Mapping[str, TensorRange]) -> Weights:
    """Return those of a model's tensors that a rule gets, in the dtypes that it computes in."""
    return {name: read_only(tensors[name].astype(tensor.dtype, copy=False)) for name, tensor in ranges.items()}


def models_view(
    names: Collection[str], tensors_of: Callable[[str], Mapping[str, Array]], ranges: Mapping[str, TensorRange]
) -> Mapping[str, Weights]:
    """Return a read-only view of named models. `tensors_of` reads the one with a name."""
    return _Lazy(names, lambda name: weights_view(tensors_of(name), ranges))


def _array(data: Buffer) -> Array:
    array: Array = np.load(io.BytesIO(data.data))
    return array
