"""The thread in which the learner's code runs, so that it does not delay heartbeats."""

import asyncio
import queue
import sys
import threading
import time
import traceback
from collections.abc import Callable
from concurrent.futures import Future
from dataclasses import dataclass, field
from typing import Any

from metisfl_learner.context.devices import free_memory_of


@dataclass(eq=False)
class Call:
    """A call in the thread. Times are those of `time.monotonic`."""

    what: str
    """Description for messages, such as "mine:Mine.train()"."""

    function: Callable[[], Any]
    result: Future[Any] = field(default_factory=Future)
    began_at: float = 0.0
    abandoned_at: float = 0.0


class Worker:
    """Runs calls one after the other. It is a daemon thread, so a call that never returns does not keep the process
    alive."""

    def __init__(self) -> None:
        self.abandoned: asyncio.Queue[Call] = asyncio.Queue()
        """Calls that were running when their callers were cancelled, and continue."""
        self.longest_seconds: dict[str, float] = {}
        """The duration of the longest call that has returned a result, for each description."""
        self._calls: queue.SimpleQueue[Call] = queue.SimpleQueue()
        self._busy = False
        self._thread = threading.Thread(target=self._work, name="learner", daemon=True)
        self._thread.start()

    @property
    def busy(self) -> bool:
        """Whether a call is running. Its caller may have been cancelled."""
        return self._busy

    async def run[T](self, function: Callable[[], T], what: str = "the learner's code") -> T:
        """Call `function` in the thread after all earlier calls, and return its result.

        If this coroutine is cancelled, a call that has not started is dropped, and a running one continues until it
        returns.
        """
        call = Call(what, function)
        self._calls.put(call)
        try:
            result: T = await asyncio.wrap_future(call.result)
        except asyncio.CancelledError:
            if call.result.running():
                call.abandoned_at = time.monotonic()
                self.abandoned.put_nowait(call)
            raise
        return result

    def defer(self, function: Callable[[], None]) -> None:
        """Call `function` in the thread after all earlier calls, without waiting for it. It must handle its errors."""
        self._calls.put(Call("work between tasks", function))

    def stack(self) -> traceback.StackSummary:
        """Return the thread's current stack, outermost frame first."""
        frame = sys._current_frames().get(self._thread.ident or 0)
        return traceback.StackSummary() if frame is None else traceback.extract_stack(frame)

    def _work(self) -> None:
        """Execute the queued calls forever, and pass each result or exception to the call's future."""
        while True:
            call = self._calls.get()
            if not call.result.set_running_or_notify_cancel():
                continue

            call.began_at = time.monotonic()
            self._busy = True
            try:
                result = call.function()
            except BaseException as error:  # noqa: BLE001 - it belongs to the caller
                free_memory_of(error)
                self._busy = False
                call.result.set_exception(error)
            else:
                self._busy = False
                seconds = time.monotonic() - call.began_at
                self.longest_seconds[call.what] = max(seconds, self.longest_seconds.get(call.what, 0.0))
                call.result.set_result(result)
                del result
            # Do not keep the arguments or the result, which may be whole models, alive until the next call.
            del call
