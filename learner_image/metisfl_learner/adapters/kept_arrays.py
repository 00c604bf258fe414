"""Arrays that a learner keeps from one task to the next, such as an optimiser's state."""

import hashlib
from collections.abc import Iterable, Mapping, Sequence

import numpy as np

from metisfl_learner.learner import Array, LearnerContext
from metisfl_learner.state.array_stores import ArrayStore
from metisfl_learner.state.checkpoints import Checkpoints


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
        if saved is None:
            return like
        end_offsets = np.cumsum([array.nbytes for array in like])
        parts = np.split(saved, end_offsets[:-1])
        return [part.view(array.dtype).reshape(array.shape) for part, array in zip(parts, like, strict=True)]

    def save(self, arrays: Sequence[Array]) -> None:
        """Save the arrays for the next task, unless they have NaN or infinite values, which would spoil later tasks."""
        if arrays and _finite(arrays):
            byte_arrays = [np.ascontiguousarray(array).reshape(-1).view(np.uint8) for array in arrays]
            self._store(arrays).save(*byte_arrays)

    def _store(self, arrays: Sequence[Array]) -> ArrayStore:
        """Return the store for arrays of these dtypes and shapes. Arrays of other kinds have another file."""
        kind = " ".join(f"{array.dtype}{array.shape}" for array in arrays)
        if kind not in self._stores:
            self._stores[kind] = Checkpoints(self._context, self._what, kind=kind, essential=self._essential)
        return self._stores[kind]


class KeptOptimizer:
    """Stores an optimiser's arrays between tasks.

    They are not restored into another kind of optimiser, even if the shapes match.

    Some of them may be copies of the weights, such as a moving average, which would undo the loading of a global model.
    The argument `weights` maps the position of each such array to the current value of its weight. A copy is stored as
    its offset from that weight, so that it moves along with the model.
    """

    def __init__(self, context: LearnerContext) -> None:
        self._warn = context.warn
        self._arrays = KeptArrays(context)
        self._digest = KeptArrays(context, "optimizer-kind")

    def load(self, kind: str, new: Sequence[Array], weights: Mapping[int, Array]) -> Sequence[Array]:
        """Return the saved optimiser state that the current task starts from.

        If there is none for this `kind` of optimiser, return `new`, the state before any step.
        """
        digest = _digest(kind, new, weights)
        saved_digest = self._digest.load([digest])[0]  # This is `digest` itself if nothing was saved.
        if np.array_equal(saved_digest, digest):
            return _combined(np.add, self._arrays.load(_combined(np.subtract, new, weights)), weights)
        self._warn("OptimizerChanged", "the optimizer or its parameters have changed: its state begins at zero")
        return new

    def save(self, kind: str, arrays: Sequence[Array], weights: Mapping[int, Array]) -> None:
        stored = _combined(np.subtract, arrays, weights)
        if _finite(stored):
            self._arrays.save(stored)
            self._digest.save([_digest(kind, arrays, weights)])


def _combined(operation: np.ufunc, arrays: Sequence[Array], weights: Mapping[int, Array]) -> list[Array]:
    """Return the arrays, with the operation applied to each copy and its weight."""
    result = list(arrays)
    for position, weight in weights.items():
        result[position] = np.asarray(operation(arrays[position], weight), arrays[position].dtype)
    return result


def _digest(kind: str, arrays: Sequence[Array], copies: Iterable[int]) -> Array:
    """Return the SHA-256 hash of the optimiser's kind, the arrays' dtypes and shapes, and the positions of the
    copies, as an array of bytes."""
    described = " ".join([kind, *(f"{array.dtype}{array.shape}" for array in arrays), *map(str, copies)])
    return np.frombuffer(hashlib.sha256(described.encode()).digest(), np.uint8)


def _finite(arrays: Sequence[Array]) -> bool:
    return all(np.isfinite(array).all() for array in arrays)
