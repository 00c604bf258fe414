"""Detects learner code that hangs, logs where it is, and finally ends the process.

The learner's thread cannot be stopped from outside. While its code continues with a cancelled task, other tasks wait,
so the controller is informed and does not include the learner in rounds. Code that is only slow looks the same, but
waiting for it does no harm. It can continue for as long as it had already taken when it was cancelled, and at least for
`patience_seconds`. Unless the user has set that limit, the durations of earlier calls show what is only slow.
"""

import asyncio
import faulthandler
import math
import os
import time
import traceback
from collections.abc import Iterator
from contextlib import contextmanager

from metisfl.logs import ContextLogger
from metisfl.proto.v1 import controller_pb2 as pb
from metisfl.time_limits import HANG_SECONDS, STALLED_SECONDS
from metisfl.user_code.script_command import SLOWER_FACTOR
from metisfl_learner.connection.lease import Lease
from metisfl_learner.exits import ExitCode, FatalError
from metisfl_learner.user_code.loading import location
from metisfl_learner.user_code.worker import Call, Worker

POLL_SECONDS = 0.1
"""Interval for checking whether an overdue call has returned."""

SLOW_SECONDS = 60.0
"""How long creating a learner may take before the log says where its code is."""

_USERS_ACTIVITIES = (pb.ACTIVITY_INITIALISING, pb.ACTIVITY_EVALUATING, pb.ACTIVITY_TRAINING)


class HangWatch:
    """Watches the worker for cancelled calls that keep running.

    Such a call counts as unresponsive after the duration of a lease.
    """

    def __init__(self, worker: Worker, lease: Lease, log: ContextLogger) -> None:
        self.patience_seconds = 0.0
        """The minimum time for which a cancelled call may continue. The code that gives tasks to the worker sets it."""
        self.adapts = False
        """Whether a call gets more time if earlier ones were slow, or if none has finished."""
        self._worker = worker
        self._lease = lease
        self._log = log
        self._overdue_call: Call | None = None
        self._last_beat = pb.Heartbeat()
        self._stalls_at = math.inf

    @property
    def unresponsive(self) -> bool:
        """Whether tasks are waiting for code that should have returned long ago."""
        return self._overdue_call is not None and not self._overdue_call.result.done()

    async def run(self) -> None:
        """Watch cancelled calls until this coroutine is itself cancelled.

        Raises FatalError if one does not return in time.
        """
        while True:
            await self._wait_for(await self._worker.abandoned.get())

    def observe(self, beat: pb.Heartbeat, now: float) -> None:
        """Log once where the learner's code is, if its heartbeats have shown no progress for STALLED_SECONDS."""
        if beat.advanced or beat != self._last_beat:
            self._last_beat = beat
            self._stalls_at = now + STALLED_SECONDS
        elif now >= self._stalls_at and beat.activity in _USERS_ACTIVITIES:
            self._stalls_at = math.inf
            self._log.info(
                "the task has reported no progress for %.0f min. If it hangs, end process %d with `kill -9`, or delete "
                "its pod; the learner gets the task again after its restart. It is at:\n%s",
                STALLED_SECONDS / 60,
                os.getpid(),
                _stack_text(self._worker),
            )

    def patience_for(self, call: Call) -> float:
        """Return the number of seconds for which a call may continue after it was cancelled."""
        patience = max(self.patience_seconds, call.abandoned_at - call.began_at)
        if not self.adapts:
            return patience
        longest = self._worker.longest_seconds.get(call.what)
        return max(patience, HANG_SECONDS if longest is None else SLOWER_FACTOR * longest)

    async def _wait_for(self, call: Call) -> None:
        """Wait for a cancelled call to return, and mark it as overdue if that takes longer than a lease.

        Raises FatalError if it has not returned in time.
        """
        patience = self.patience_for(call)
        if await _returns_before(call, call.abandoned_at + min(self._lease.seconds, patience)):
            return

        self._overdue_call = call
        self._log.warning(
            "%s is still running a task that was cancelled %.0f s ago. The controller sends this learner no tasks "
            "until it returns; after %.0f s the learner ends (parameter cancelSeconds). It is at:\n%s",
            call.what,
            time.monotonic() - call.abandoned_at,
            patience,
            _stack_text(self._worker),
        )
        if await _returns_before(call, call.abandoned_at + patience):
            self._log.info("%s has returned: the learner gets tasks again", call.what)
            return

        stack = self._worker.stack()
        self._log.error("%s hangs. It is at:\n%s", call.what, _stack_text(self._worker))
        raise FatalError(
            ExitCode.UNRESPONSIVE,
            f"{call.what} hangs ({location(stack)}): it began {time.monotonic() - call.began_at:.0f} s ago, and its "
            f"task was cancelled {patience:.0f} s ago. If it is only slow, raise parameter cancelSeconds, or call "
            "task.report() in train() or context.report() in evaluate(), which ends it when it is cancelled",
        )


async def dump_stacks_when_blocked() -> None:
    """Write the stacks of all threads to standard error if the event loop is blocked for long.

    If code holds the interpreter lock, no other thread can run or log. faulthandler works without the lock. This
    coroutine runs until it is cancelled.
    """
    try:
        while True:
            faulthandler.dump_traceback_later(STALLED_SECONDS)
            await asyncio.sleep(SLOW_SECONDS / 4)
    finally:
        faulthandler.cancel_dump_traceback_later()


@contextmanager
def log_when_slow(worker: Worker, what: str, log: ContextLogger) -> Iterator[None]:
    """Log where the learner's code is after SLOW_SECONDS in the `with` block, and whenever that time has doubled.

    This is for calls that are never cancelled, which `HangWatch` would not report.
    """
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def log_location(seconds: float) -> None:
        nonlocal timer
        log.info("still %s after %.0f s (%s)", what, seconds, location(worker.stack()))
        timer = loop.call_later(seconds, log_location, 2 * seconds)

    timer = loop.call_later(SLOW_SECONDS, log_location, SLOW_SECONDS)
    try:
        yield
    finally:
        timer.cancel()


async def _returns_before(call: Call, deadline: float) -> bool:
    """Return whether the call returns before the deadline."""
    while not call.result.done():
        seconds_left = deadline - time.monotonic()
        if seconds_left <= 0:
            break
        await asyncio.sleep(min(POLL_SECONDS, seconds_left))
    return call.result.done()


def _stack_text(worker: Worker) -> str:
    return "".join(traceback.format_list(worker.stack())).rstrip()
