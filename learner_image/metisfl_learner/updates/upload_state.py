"""State of a learner that changes after each upload that the controller has accepted."""

import threading
from collections.abc import Callable

from metisfl_learner.state.array_stores import ArrayStore, Flat


class UploadState:
    """An array in a store, and the array that replaces it if the current upload is accepted."""

    def __init__(self, store: ArrayStore) -> None:
        self._store = store
        self._pending: tuple[str, Callable[[], None]] | None = None
        self._lock = threading.Lock()

    def accepted(self, task_id: str) -> None:
        """Save the new state, because the controller has accepted this task's upload. Blocks while it is saved."""
        with self._lock:
            if self._pending is None or self._pending[0] != task_id:
                return
            _, save = self._pending
            self._pending = None
            # Inside of the lock, because the next task may have started, and must not use the old state.
            save()

    def forget(self, task_id: str | None = None) -> None:
        """Discard the new state of this task's upload, or of any pending one, which will not count."""
        with self._lock:
            if self._pending is not None and task_id in (None, self._pending[0]):
                self._pending = None

    def _load(self, elements: int) -> Flat | None:
        with self._lock:
            return self._store.load(elements)

    def _propose(self, task_id: str, array: Flat) -> None:
        """Set the new state, which applies if this task's upload is accepted."""
        with self._lock:
            self._pending = (task_id, self._store.stage(array))
