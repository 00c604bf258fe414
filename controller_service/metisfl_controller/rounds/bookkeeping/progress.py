"""What each learner is doing, and whether that advances. Pure: the time is an argument.

A heartbeat only proves that a process lives. Work *advances* when its activity or its fraction changes, or when the
learner says so. Work that does not advance passes two limits:

1. It is *stalled* after STALLED_SECONDS, or after three times the longest pause that this learner has had in this
   activity. Users are told, and the run goes on without the learner if it can.
2. It *hangs* after HANG_SECONDS. A run that needs the learner then fails.

Code that has never shown any progress looks like a hang from its start, so it only stalls after SILENT_SECONDS.

The connections write here, and the state machine only reads when a deadline is due. So heartbeats cause no events.
"""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from metisfl.api.documents import LearnerActivity
from metisfl.time_limits import HANG_SECONDS, LONG_WORK_SECONDS, RECONNECT_SECONDS, STALLED_SECONDS

SILENT_SECONDS = 6 * 3600.0
PAUSE_FACTOR = 3

MAX_CRASHES = 3
"""After more crashes in a row, nothing waits for a learner. Each new start would otherwise count as progress."""

RESTART_SECONDS = 120.0
"""How long a learner that was lost during its work may take to start again, before a deadline can pass."""

_OWN_LIMITS: dict[str, float] = {
    LearnerActivity.IDLE: 10.0,  # A learner is idle for a moment between two tasks.
    LearnerActivity.DOWNLOADING: RECONNECT_SECONDS,
    LearnerActivity.UPLOADING: RECONNECT_SECONDS,
    LearnerActivity.MERGING: RECONNECT_SECONDS,
}
"""How long the activities of our own code may pause. They often wait for others, so they are not reported."""


@dataclass(slots=True)
class Work:
    """One activity of a learner."""

    activity: str
    task: str
    began_at: float
    advanced_at: float
    fraction: float = 0.0
    first_fraction: float = 0.0
    """The fraction at `began_at`. It is not 0 if the work began under an earlier controller."""

    longest_pause: float | None = None
    """The longest time between two advances, also in the learner's earlier work of this kind."""

    previous_seconds: float = 0.0
    """How long the learner's previous work of this kind took."""

    def advance(self, now: float) -> None:
        self.longest_pause = max(self.longest_pause or 0.0, now - self.advanced_at)
        self.advanced_at = now

    @property
    def stalls_at(self) -> float:
        if self.activity in _OWN_LIMITS:
            return self.advanced_at + _OWN_LIMITS[self.activity]
        if self.longest_pause is None:
            return self.advanced_at + SILENT_SECONDS
        return self.advanced_at + max(STALLED_SECONDS, PAUSE_FACTOR * self.longest_pause)

    @property
    def hangs_at(self) -> float:
        if self.activity in _OWN_LIMITS:
            return self.stalls_at
        return max(self.stalls_at, self.advanced_at + HANG_SECONDS)

    def is_stalled(self, now: float) -> bool:
        """Return whether users' code has not advanced for so long that they must be told."""
        return now >= self.stalls_at and self.activity not in _OWN_LIMITS

    def seconds_left(self, now: float) -> float | None:
        """Estimate the remaining time from the speed so far, or else from the previous duration.

        Returns None if neither is known, or if the work pauses or takes longer than they suggest.
        """
        done = self.fraction - self.first_fraction
        if done > 0:
            ends_at = self.advanced_at + (self.advanced_at - self.began_at) * (1 - self.fraction) / done
        else:
            ends_at = self.began_at + self.previous_seconds
        usual_pause = max(LONG_WORK_SECONDS / 2, PAUSE_FACTOR * (self.longest_pause or 0.0))
        return ends_at - now if now < min(ends_at, self.advanced_at + usual_pause) else None


@dataclass(slots=True)
class _Record:
    work: Work | None = None
    loading: Work | None = None
    """This is kept apart from `work`, because a learner that only reconnects also joins again."""

    finished: dict[str, Work] = field(default_factory=dict)
    """The latest finished work of each activity."""

    task_began_at: float = 0.0
    lost_at: float = math.inf
    crashes: int = 0

    @property
    def is_busy(self) -> bool:
        return self.work is not None and self.work.activity != LearnerActivity.IDLE


class Progress:
    """The work of all learners and evaluators. Times are on the clock of the machine's `now`."""

    def __init__(self) -> None:
        self._records: defaultdict[str, _Record] = defaultdict(_Record)

    # ---- what learners do

    def joined(self, learner: str, now: float) -> None:
        """Note that a learner begins to load its data. It sends nothing until it is ready."""
        record = self._records[learner]
        if record.loading is not None:
            record.crashes += 1
        record.loading = Work(LearnerActivity.LOADING, "", began_at=now, advanced_at=now)
        record.lost_at = math.inf

    def ready(self, learner: str, now: float, *, continues: bool = False) -> None:
        """Note that a learner has its data. `continues` says that it still has a task or a result from before."""
        record = self._records[learner]
        record.loading = None
        record.lost_at = math.inf
        if record.is_busy and continues:
            return
        record.crashes = record.crashes + 1 if record.is_busy else 0
        record.work = Work(LearnerActivity.IDLE, "", began_at=now, advanced_at=now)

    def note(self, learner: str, activity: str, now: float, task: str = "", fraction: float = 0.0) -> None:
        """Record what a learner is doing, and for which task."""
        record = self._records[learner]
        work = record.work
        if work is not None and (work.activity, work.task) == (activity, task):
            if fraction != work.fraction:
                work.fraction = fraction
                work.first_fraction = min(work.first_fraction, fraction)
                work.advance(now)
            return

        if work is None or work.task != task or work.activity == LearnerActivity.IDLE:
            record.task_began_at = now
        if record.is_busy and activity == LearnerActivity.IDLE:
            record.crashes = 0
        if work is not None:
            work.advance(now)
            record.finished[work.activity] = work

        record.work = Work(activity, task, began_at=now, advanced_at=now, fraction=fraction, first_fraction=fraction)
        if (previous := record.finished.get(activity)) is not None:
            record.work.longest_pause = previous.longest_pause
            if not previous.first_fraction:
                record.work.previous_seconds = previous.advanced_at - previous.began_at

    def advanced(self, learner: str, now: float) -> None:
        """Note that a learner's work has advanced, although its fraction may not show that."""
        work = self.work_of(learner)
        if work is not None and work.activity != LearnerActivity.IDLE and now > work.began_at:
            work.advance(now)

    def lost(self, learner: str, now: float) -> None:
        self._records[learner].lost_at = now

    def left(self, learner: str) -> None:
        self._records.pop(learner, None)

    # ---- whom to wait for

    def work_of(self, learner: str) -> Work | None:
        """Return what a learner is doing, or None if it is not there."""
        record = self._records.get(learner)
        if record is None or record.lost_at < math.inf:
            return None
        return record.loading or record.work

    def is_doing(self, learner: str, activity: str) -> bool:
        work = self.work_of(learner)
        return work is not None and work.activity == activity

    def busy(self) -> Iterator[tuple[str, Work]]:
        """Yield the learners that are not idle, with their work."""
        for learner in self._records:
            work = self.work_of(learner)
            if work is not None and work.activity != LearnerActivity.IDLE:
                yield learner, work

    def task_seconds(self, learner: str, now: float) -> float:
        """Return how long a learner has been at its task, or 0 if it has none."""
        record = self._records[learner]
        return now - record.task_began_at if record.is_busy else 0.0

    def is_working(self, learner: str, now: float) -> bool:
        """Return whether a learner is worth waiting for, although the run could go on without it."""
        work = self.work_of(learner)
        return work is not None and now < work.stalls_at and self._records[learner].crashes <= MAX_CRASHES

    def any_working(self, learners: Iterable[str], now: float) -> bool:
        return any(self.is_working(learner, now) for learner in learners)

    def loading(self, now: float) -> Iterator[str]:
        """Yield the learners that load their data, and are worth waiting for."""
        return (name for name, record in self._records.items() if record.loading and self.is_working(name, now))

    def may_finish(self, learner: str, now: float) -> bool:
        """Return whether a learner is worth waiting for if the run would fail without it."""
        record = self._records.get(learner)
        if record is None or record.crashes > MAX_CRASHES:
            return False
        work = record.loading or record.work
        return work is not None and now < min(work.hangs_at, record.lost_at + RESTART_SECONDS)
