"""The trackers that a federation's spec names, and the warning about them."""

import asyncio
import contextlib
import os
from functools import partial
from pathlib import Path

from metisfl.api.warnings import WarningReason
from metisfl.host.extras import lacking
from metisfl.spec import Federation
from metisfl.spec.tracking import MlflowSpec, TensorBoardSpec
from metisfl_controller.state.parts.checkpoints import Checkpoints
from metisfl_controller.state.parts.results import Results
from metisfl_controller.state.parts.store_thread import StoreThread
from metisfl_controller.state.warnings import WarningList
from metisfl_controller.tracking.follower import Follower, SettledBelow
from metisfl_controller.tracking.mlflow_access import prepare_environment
from metisfl_controller.tracking.tracker import Tracker, TrackingError

FINAL_SECONDS = 30.0
"""How long the end of a run waits for trackers. After that, they are retried as long as the controller runs."""

_CLOSE_SECONDS = 3.0


class Trackers:
    """Keeps a `Follower` for each tracker in the spec. Call `amend` at the start, and whenever the spec changes."""

    def __init__(
        self,
        uid: str,
        *,
        store_thread: StoreThread,
        checkpoints: Checkpoints,
        results: Results,
        warnings: WarningList,
        settled_below: SettledBelow,
    ) -> None:
        self._uid = uid
        self._store_thread = store_thread
        self._checkpoints = checkpoints
        self._results = results
        self._warnings = warnings
        self._settled_below = settled_below
        self._followers: dict[MlflowSpec | TensorBoardSpec, Follower] = {}
        self._closing: list[asyncio.Task[None]] = []

    def amend(self, federation: Federation) -> None:
        """Start and stop followers as the spec says. A tracker that is added gets the whole history."""
        spec = federation.spec
        tracker_specs = spec.tracking.trackers if spec.tracking else []
        for removed_spec in self._followers.keys() - tracker_specs:
            self._closing.append(asyncio.create_task(self._followers.pop(removed_spec).close()))

        for tracker_spec in tracker_specs:
            if tracker_spec not in self._followers:
                directory = self._store_thread.directory
                create_tracker = partial(tracker_of, tracker_spec, federation.metadata.name, self._uid, directory)
                self._followers[tracker_spec] = Follower(
                    create_tracker,
                    spec,
                    self._store_thread,
                    self._checkpoints,
                    self._results,
                    self._settled_below,
                    self._update_warning,
                )
            self._followers[tracker_spec].spec = spec
        self._update_warning()

    async def finish(self, seconds: float | None = None) -> None:
        """Wait until the trackers have all of a run that has ended, by default for at most FINAL_SECONDS."""
        followers = list(self._followers.values())
        for follower in followers:
            follower.hurry.set()

        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(FINAL_SECONDS if seconds is None else seconds):
                for follower in followers:
                    await follower.done.wait()

        for follower in followers:
            follower.hurry.clear()
            if not follower.done.is_set():
                follower.problem = follower.problem or "a tracker is too slow, and lacks the last metrics"
        self._update_warning()

    async def close(self) -> None:
        """Stop all followers. After the end of the run, they first get a few seconds, unless one is failing."""
        has_problem = any(follower.problem for follower in self._followers.values())
        if self._results.outcome is not None and not has_problem:
            # A controller that was restarted after the end may be stopped at once.
            await self.finish(_CLOSE_SECONDS)
        await asyncio.gather(*self._closing, *(follower.close() for follower in self._followers.values()))

    def _update_warning(self) -> None:
        problems = [follower.problem for follower in self._followers.values() if follower.problem]
        if problems:
            self._warnings.add(WarningReason.TRACKING_FAILED, "; ".join(problems))
        else:
            self._warnings.withdraw(WarningReason.TRACKING_FAILED, "")


def tracker_of(spec: MlflowSpec | TensorBoardSpec, name: str, uid: str, state_directory: Path) -> Tracker:
    """Create the tracker that a spec describes, for the federation with this `name` and `uid`.

    This imports the tracker's library, which can take seconds. Raises TrackingError.
    """
    if problem := lacking("tracking", spec.LIBRARY):
        raise TrackingError(f"spec.tracking {problem}")
    if isinstance(spec, TensorBoardSpec):
        from metisfl_controller.tracking.tensorboard import TensorBoard

        directory = state_directory / os.path.expanduser(spec.directory)  # noqa: PTH111 - never raises
        return TensorBoard(directory / f"{name}-{uid[:8]}")

    prepare_environment()
    from metisfl_controller.tracking.mlflow import Mlflow

    return Mlflow(spec, name, uid)
