"""Arrays that a learner keeps from one task to the next, such as an optimiser's state."""

import hashlib
import math
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np

from metisfl_learner.learner import Array, LearnerContext
from metisfl_learner.state.array_stores import ArrayStore, Flat
from metisfl_learner.state.checkpoints import Checkpoints
from metisfl_learner.state.optimizer_store import OptimizerStore, writes_always

_FILE = "arrays.bin"


class KeptArrays:
    """Arrays that are kept in the learner's state directory, or in memory without one."""

    def __init__(self, context: LearnerContext, what: str = "optimizer-state", *, essential: bool = False) -> None:
        """Create the store. `what` names its files, and `essential` has the same meaning as in `Checkpoints`."""
        self._essential = essential
        self._context = context
        self._what = what
        self._stores: dict[str, ArrayStore] = {}

    def load(self, like: Sequence[Array]) -> Sequence[Array]:
        """Return the saved arrays that the current task starts from, or `like` if none were saved.

        The result has the shapes and dtypes of `like`.
        """
        saved = self._store(like).load(sum(array.nbytes for array in like))
        return like if saved is None else _from_bytes(saved, like)

    def save(self, arrays: Sequence[Array]) -> None:
        """Save the arrays for the next task, unless they have NaN or infinite values, which would spoil later tasks."""
        if arrays and _finite(arrays):
            self._store(arrays).save(*map(_as_bytes, arrays))

    def _store(self, arrays: Sequence[Array]) -> ArrayStore:
        """Return the store for arrays of these dtypes and shapes. Arrays of other kinds have another file."""
        kind = " ".join(_described(arrays))
        if kind not in self._stores:
            self._stores[kind] = Checkpoints(self._context, self._what, kind=kind, essential=self._essential)
        return self._stores[kind]


class KeptOptimizer:
    """Stores an optimiser's arrays between tasks.

    They are not restored into another kind of optimiser, even if the shapes match. They may be a framework's own, with
    a `dtype` and a `shape`. A large state stays in these, on its device.

    Some of them may be copies of the weights, such as a moving average, which would undo the loading of a global model.
    The argument `weights` maps the position of each such array to the current value of its weight. A copy is stored as
    its offset from that weight, so that it moves along with the model.
    """

    def __init__(
        self,
        context: LearnerContext,
        to_numpy: Callable[[Any], Array],
        is_finite: Callable[[Any], Any],
        *,
        may_hold: bool = True,
    ) -> None:
        """Create the store, with two functions for the framework's arrays. Raises ParameterError.

        `may_hold` is False if other code could change the arrays between two trainings.
        """
        writes_always(context)  # An invalid parameter is refused before the first task.
        self._context = context
        self._to_numpy = to_numpy
        self._is_finite = is_finite
        self._may_hold = may_hold
        self._stores: dict[str, OptimizerStore[Sequence[Any]]] = {}
        self._digest = KeptArrays(context, "optimizer-kind")

    def load(self, kind: str, new: Sequence[Any], weights: Mapping[int, Array]) -> Sequence[Any]:
        """Return the saved optimiser state that the current task starts from.

        If there is none for this `kind` of optimiser, return `new`, the state before any step.
        """
        digest = _digest(kind, new, weights)
        saved_digest = self._digest.load([digest])[0]  # This is `digest` itself if nothing was saved.
        if not np.array_equal(saved_digest, digest):
            message = "the optimizer or its parameters have changed: its state begins at zero"
            self._context.warn("OptimizerChanged", message)
            return new

        stored, saved = self._store(new).take()
        if stored is not None:
            saved = _from_bytes(stored, new)
        if saved is None:
            saved = self._combined(np.subtract, new, weights)
        return self._combined(np.add, saved, weights)

    def save(self, kind: str, arrays: Sequence[Any], weights: Mapping[int, Array]) -> None:
        """Keep the state for the next task, unless it is not finite. It must not change before the next `load`."""
        store = self._store(arrays)
        nbytes = sum(map(_nbytes, arrays))
        kept = self._combined(np.subtract, arrays, weights)
        if self._may_hold and store.is_large(nbytes):
            if not all(map(self._is_finite, kept)):
                return
            store.hold(kept, nbytes)
        elif kept:
            kept = list(map(self._to_numpy, kept))
            if not _finite(kept):
                return
            store.save(*map(_as_bytes, kept))
        self._digest.save([_digest(kind, arrays, weights)])

    def save_cancelled(self, arrays: Sequence[Any], weights: Mapping[int, Array]) -> None:
        """Keep the state of a training that was cancelled between two steps, if nothing better is left."""
        store = self._store(arrays)
        if self._may_hold and store.needs_cancelled and all(map(self._is_finite, arrays)):
            store.hold_cancelled(self._combined(np.subtract, arrays, weights))

    def _store(self, arrays: Sequence[Any]) -> OptimizerStore[Sequence[Any]]:
        """Return the store for arrays of these dtypes and shapes. Arrays of other kinds have other files."""
        kind = " ".join(_described(arrays))
        if kind not in self._stores:
            # These have the dtypes and shapes, without taking memory.
            like = [np.broadcast_to(np.zeros((), array.dtype), tuple(array.shape)) for array in arrays]
            self._stores[kind] = OptimizerStore(
                self._context, "optimizer-state", self._write, partial(_read, like=like), kind
            )
        return self._stores[kind]

    def _write(self, arrays: Sequence[Any], folder: Path) -> None:
        """Write a large state, fetching one array at a time from its device."""
        with (folder / _FILE).open("wb") as file:
            file.writelines(_as_bytes(self._to_numpy(array)).data for array in arrays)

    def _combined(self, operation: np.ufunc, arrays: Sequence[Any], weights: Mapping[int, Array]) -> list[Any]:
        """Return the arrays, with the operation applied to each copy and its weight."""
        result = list(arrays)
        for position, weight in weights.items():
            copy = self._to_numpy(arrays[position])
            result[position] = np.asarray(operation(copy, weight), copy.dtype)
        return result


def _read(folder: Path, like: Sequence[Array]) -> list[Array]:
    """Read a large state. Raises OSError and ValueError."""
    return _from_bytes(np.fromfile(folder / _FILE, np.uint8), like)


def _as_bytes(array: Array) -> Flat:
    return np.ascontiguousarray(array).reshape(-1).view(np.uint8)


def _from_bytes(content: Flat, like: Sequence[Any]) -> list[Array]:
    """Return views of the bytes with the dtypes and shapes of `like`. Raises ValueError if the size differs."""
    end_offsets = np.cumsum(list(map(_nbytes, like)))
    parts = np.split(content, end_offsets[:-1])
    return [part.view(array.dtype).reshape(array.shape) for part, array in zip(parts, like, strict=True)]


def _nbytes(array: Any) -> int:
    return int(math.prod(array.shape) * np.dtype(array.dtype).itemsize)


def _described(arrays: Sequence[Any]) -> list[str]:
    return [f"{array.dtype}{tuple(array.shape)}" for array in arrays]


def _digest(kind: str, arrays: Sequence[Any], copies: Iterable[int]) -> Array:
    """Return the SHA-256 hash of the optimiser's kind, the arrays' dtypes and shapes, and the positions of the
    copies, as an array of bytes."""
    described = " ".join([kind, *_described(arrays), *map(str, copies)])
    return np.frombuffer(hashlib.sha256(described.encode()).digest(), np.uint8)


def _finite(arrays: Sequence[Array]) -> bool:
    return all(np.isfinite(array).all() for array in arrays)
