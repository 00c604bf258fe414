"""Passes the progress that a learner's code reports to its context on to the task that is running."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Protocol


class TaskProgress(Protocol):
    """The members of `metisfl_learner.learner.Progress` that reports need."""

    @property
    def cancelled(self) -> bool: ...

    def record(self, fraction: float | None, *, hidden: bool = False) -> None: ...


class Reporter:
    """Receives the reports of one learner. Outside a task, as in the constructor, they have no effect."""

    def __init__(self) -> None:
        self._progress: TaskProgress | None = None
        self._hides_fraction = False

    @contextmanager
    def to(self, progress: TaskProgress, *, hides_fraction: bool) -> Iterator[None]:
        """Pass reports on to `progress` during the block. With `hides_fraction`, they only say that work advances."""
        self._progress = progress
        self._hides_fraction = hides_fraction
        try:
            yield
        finally:
            self._progress = None

    @property
    def cancelled(self) -> bool:
        return self._progress is not None and self._progress.cancelled

    def record(self, fraction: float | None = None) -> None:
        """Record a report, even if the task was cancelled."""
        if self._progress is not None:
            self._progress.record(fraction, hidden=self._hides_fraction)
