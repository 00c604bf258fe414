"""Arrays that a learner keeps from one task to the next, such as an optimiser's state."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from metisfl_learner.array_stores import ArrayStore
from metisfl_learner.checkpoints import Checkpoints
from metisfl_learner.learner import Array, LearnerContext


class KeptArrays:
    """In the learner's state directory, or in memory without one."""

    def __init__(self, context: LearnerContext, what: str = "optimizer-state", *, essential: bool = False) -> None:
        """`what` and `essential`: see `Checkpoints`."""
        self._essential = essential
        self._context = context
        self._what = what
        self._stores: dict[str, ArrayStore] = {}

    def load(self, like: Sequence[Array]) -> Sequence[Array]:
        """The arrays that the task in progress starts from, with the shapes and dtypes of `like`, or else `like`."""
        saved = self._store(like).load(sum(array.nbytes for array in like))
        if saved is None:
            return like
        parts = np.split(saved, np.cumsum([array.nbytes for array in like])[:-1])
        return [part.view(array.dtype).reshape(array.shape) for part, array in zip(parts, like, strict=True)]

    def save(self, arrays: Sequence[Array]) -> None:
        """Keep the arrays, unless training diverged: their NaN would spoil all later tasks."""
        if arrays and all(np.isfinite(array).all() for array in arrays):
            flat = [np.ascontiguousarray(array).reshape(-1).view(np.uint8) for array in arrays]
            self._store(arrays).save(*flat)

    def _store(self, arrays: Sequence[Array]) -> ArrayStore:
        """Arrays of other kinds have another file."""
        kind = " ".join(f"{array.dtype}{array.shape}" for array in arrays)
        if kind not in self._stores:
            self._stores[kind] = Checkpoints(self._context, self._what, kind=kind, essential=self._essential)
        return self._stores[kind]
