"""The interface of experiment trackers."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from metisfl.api import BestVersion
from metisfl.spec import FederationSpec
from metisfl_controller.state.records import Outcome


class TrackingError(Exception):
    """A tracker cannot be used. The message is one line without secrets."""


@dataclass(frozen=True)
class Point:
    """One value for a tracker. `step` is the model version, and `time` is when that was committed, in seconds since the
    epoch."""

    key: str
    step: int
    value: float
    time: float


class Tracker(Protocol):
    """One federation's run in a tracker. All methods block, and raise TrackingError."""

    def open(self, spec: FederationSpec, started_at: float | None) -> set[tuple[str, int]]:
        """Find or create the run. Returns key and step of the points that it has. `started_at`: when the first round
        began, if it has."""
        ...

    def write(self, points: Sequence[Point]) -> None: ...

    def end(self, outcome: Outcome, best: BestVersion | None) -> None:
        """Mark the run as ended, after all points have been written. This may be called again after a restart."""
        ...


def write_missing(tracker: Tracker, points: Sequence[Point], known: set[tuple[str, int]]) -> None:
    """Write the points that are not in `known`, which `open` has returned, and add them to it."""
    missing = [point for point in points if (point.key, point.step) not in known]
    if missing:
        tracker.write(missing)
        known.update((point.key, point.step) for point in missing)
