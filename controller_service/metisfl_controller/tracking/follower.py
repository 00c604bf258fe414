"""Keeps one tracker up to date with the history. Rounds do not wait for it, and failures are retried.

The controller stores nothing about trackers. After a start or a failure, it asks the tracker which points it has.
"""

import asyncio
import contextlib
import threading
from collections.abc import Callable, Mapping
from concurrent.futures import Future
from functools import partial

from metisfl.backoff import Backoff
from metisfl.spec import FederationSpec
from metisfl.spec.termination import MetricSource
from metisfl_controller.state.parts.checkpoints import Checkpoints
from metisfl_controller.state.parts.results import Results
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.store import Store
from metisfl_controller.tracking.points import PointReader, result_points
from metisfl_controller.tracking.tracker import Tracker, TrackingError, write_missing

BACKOFF = Backoff(first=1.0, longest=30.0)
PAUSE_SECONDS = 1.0
"""Points of fast rounds are collected for this long, and sent together."""

_FINAL_PAUSE_SECONDS = 2.0
"""The pause between attempts while the end of the run waits for them."""

SettledBelow = Callable[[], Mapping[MetricSource, int]]
"""A function that returns, for each source, the first version whose metrics may still be replaced."""


class Follower:
    """Sends the history to one tracker. Runs from its creation until `close`. `on_attempt` is called after each
    attempt, when `problem` is current."""

    def __init__(
        self,
        create_tracker: Callable[[], Tracker],
        spec: FederationSpec,
        store_thread: StoreThread,
        checkpoints: Checkpoints,
        results: Results,
        settled_below: SettledBelow,
        on_attempt: Callable[[], None],
    ) -> None:
        self.spec = spec
        self.problem = ""
        """Why the last attempt failed; empty if it did not."""
        self.done = asyncio.Event()
        """The run has ended, and the tracker has all of it."""
        self.hurry = asyncio.Event()
        """Set it while something waits for `done`."""
        self._create_tracker = create_tracker
        self._tracker: Tracker
        self._store_thread = store_thread
        self._checkpoints = checkpoints
        self._results = results
        self._settled_below = settled_below
        self._on_attempt = on_attempt
        self._opened_with: FederationSpec | None = None
        self._known_points: set[tuple[str, int]] = set()
        self._reader = PointReader()
        self._task = asyncio.create_task(self._run(), name="tracking")

    async def close(self) -> None:
        self._task.cancel()
        await asyncio.gather(self._task, return_exceptions=True)

    async def _run(self) -> None:
        """Send new points again and again until the tracker has the whole run, with longer pauses after failures."""
        failures = 0
        while not self.done.is_set():
            try:
                await self._catch_up()
                self.problem = ""
                failures = 0
            except Exception as error:  # noqa: BLE001 - whatever it is, training continues, and a warning reports it
                self.problem = str(error) if isinstance(error, TrackingError) else f"{type(error).__name__}: {error}"
                self._opened_with = None
                failures += 1
            self._on_attempt()
            await self._pause(BACKOFF.delay(failures - 1) if failures else PAUSE_SECONDS)

    async def _pause(self, seconds: float) -> None:
        """Wait for `seconds`, or until `hurry` is set. If it is already set, only a short, fixed pause is made."""
        if self.hurry.is_set():
            await asyncio.sleep(_FINAL_PAUSE_SECONDS if self.problem else 0.05)
            return
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self.hurry.wait(), seconds)

    async def _catch_up(self) -> None:
        """Send the points that the tracker lacks, and tell it if the run has ended. Opens the tracker if necessary."""
        spec = self.spec
        if self._opened_with != spec:
            snapshot = await self._store_thread.run(Store.snapshot)
            self._tracker = await _in_thread(self._create_tracker)
            self._known_points = await _in_thread(self._tracker.open, spec, snapshot.started_at)
            self._reader = await self._new_reader(spec)
            self._opened_with = spec

        outcome = self._results.outcome
        settled_below = self._settled_below()
        if outcome is not None:
            # After the end, all metrics are final. Read from the start, for those that never became conclusive.
            self._reader = await self._new_reader(spec)
            settled_below = dict.fromkeys(
                MetricSource, self._checkpoints.latest.version + 1 if self._checkpoints.latest else 0
            )

        read = partial(self._reader.read, settled_below=settled_below, ended=outcome is not None)
        while points := await self._store_thread.read(read):
            await _in_thread(write_missing, self._tracker, points, self._known_points)
        if outcome is not None:
            if outcome.published_version is not None and (result := self._results.result) is not None:
                points = await self._store_thread.read(
                    lambda history: result_points(history, result.version, outcome.completed_at)
                )
                await _in_thread(write_missing, self._tracker, points, self._known_points)
            await _in_thread(self._tracker.end, outcome, self._results.best)
            self.done.set()

    async def _new_reader(self, spec: FederationSpec) -> PointReader:
        """Return a reader that begins with the first point."""
        return await self._store_thread.run(
            lambda store: PointReader(store.privacy if spec.differential_privacy else None)
        )


async def _in_thread[T](function: Callable[..., T], *arguments: object) -> T:
    """Call a tracker in a daemon thread. The process would wait at its exit for a thread of asyncio or AnyIO, and so
    for a server that does not answer."""
    result: Future[T] = Future()

    def call() -> None:
        if result.set_running_or_notify_cancel():
            try:
                result.set_result(function(*arguments))
            except Exception as error:  # noqa: BLE001 - it belongs to the caller
                result.set_exception(error)

    threading.Thread(target=call, name="tracking", daemon=True).start()
    return await asyncio.wrap_future(result)
